"""Only `child_python` builds the command line of a Python child, so that none imports from the working directory."""

import ast
import re

from .source_tree import sources_with

_OTHER_WAYS = r"multiprocessing|(Process|Interpreter)PoolExecutor|sys\.(_base_)?executable|orig_argv"
_ALLOWED = {
    "dfs_core/util/child_python.py",
    "dfs_core/util/installation.py",  # it only prints commands
    "dfs_core/util/process_setup.py",  # it repeats the command line of this process
}


def test_no_other_module_starts_python():
    # The interpreter's directory is where the installed programs are.
    harmless = re.compile(r"Path\(sys\.executable\)(\.resolve\(\))?\.(with_name|parent)")
    found = {each.path for each in sources_with(_OTHER_WAYS) if re.search(_OTHER_WAYS, harmless.sub("", each.text))}
    found |= {each.path for each in sources_with(r'"-m",\s+("dfs_|__name__)|from sys import|\["python3?",')}
    assert found == _ALLOWED


def test_a_module_that_uses_the_command_line_also_uses_the_environment():
    def called(nodes):
        return {ast.unparse(node.func) for node in nodes if isinstance(node, ast.Call)}

    lacking = {
        each.path for each in sources_with(r"python_command\(") if "python_environment" not in called(each.nodes)
    }
    # A service manager supplies the environment of a service.
    assert lacking == {"dfs_core/util/child_python.py", "dfs_core/local/service_plan.py"}
