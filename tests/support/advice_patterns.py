"""Find a piece of advice in the output of a command."""

import re

from dfs_core.problems.advice import Advice


def pattern_of(step: Advice, **names: object) -> re.Pattern[str]:
    """Return a pattern for the advice `step`. Placeholders that are not given in `names` match any word."""
    any_name = dict.fromkeys(re.findall(r"{(\w+)}", step.template), "NAME")
    return re.compile(re.escape(step(**any_name | step.defaults | names)).replace("NAME", r"(?:[^' ]+|'[^']+')"))
