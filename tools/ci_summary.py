"""Print the table that ends `.ci/run`: each step with its seconds and tests, and the most expensive test files.

For each step, the directory of reports has `NAME.step` from `.ci/step`, and pytest's `NAME.xml` if the step got as far
as running tests. This module needs only the standard library, since installing may be the step that failed.
"""

import argparse
import re
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

FILES_LISTED = 40


@dataclass
class TestResult:
    """The outcome of one test. Its seconds include the set-up and teardown of fixtures."""

    file: str
    seconds: float = 0.0
    failed: bool = False
    skipped: bool = False
    crashed: bool = False


def locate(case: ElementTree.Element) -> tuple[str, str]:
    """Return the file of a test case and its ID for pytest. A file that could not be collected is its own ID."""
    name = re.sub(r"@[^\]]*$", "", case.attrib["name"])  # xdist appends the group
    if not case.get("classname"):
        file = name.replace(".", "/") + ".py"
        return file, file
    parts = case.attrib["classname"].split(".")
    classes = [part for part in parts if part.startswith("Test")]
    file = "/".join(part for part in parts if part not in classes) + ".py"
    return file, "::".join([file, *classes, name])


def read_results(path: Path) -> dict[str, TestResult]:
    """Return the tests of a JUnit file by their IDs, or none if pytest did not finish the file."""
    try:
        cases = ElementTree.parse(path).iterfind(".//testcase[@name]")
    except (FileNotFoundError, ElementTree.ParseError):
        return {}
    results: dict[str, TestResult] = {}
    for case in cases:
        file, test_id = locate(case)
        result = results.setdefault(test_id, TestResult(file))  # a test that also fails in its teardown has two cases
        result.seconds += float(case.get("time", 0))
        result.skipped |= case.find("skipped") is not None
        for failure in (*case.iterfind("failure"), *case.iterfind("error")):
            result.failed = True
            result.crashed |= "crashed while running" in failure.get("message", "")
    return results


def print_files(results_of_steps: dict[str, dict[str, TestResult]]) -> None:
    seconds: defaultdict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    tests: Counter[str] = Counter()
    for step, results in results_of_steps.items():
        for result in results.values():
            seconds[result.file][step] += result.seconds
            tests[result.file] += 1
    totals = {file: sum(by_step.values()) for file, by_step in seconds.items()}
    listed = sorted(totals, key=totals.__getitem__, reverse=True)[:FILES_LISTED]
    print(f"\nThe most expensive of {len(totals)} files, whose tests took {sum(totals.values()):.0f} s in all workers:")
    print(f"{'seconds':>7} {'tests':>6}  file (seconds in each target)")
    for file in listed:
        shares = ", ".join(f"{step} {share:.0f}" for step, share in seconds[file].items())
        print(f"{totals[file]:7.0f} {tests[file]:6}  {file} ({shares})")


def print_step(record: Path, results: dict[str, TestResult]) -> None:
    if not record.exists():
        print(f"{record.stem:15} {'':23} NOT RUN")
        return
    code, seconds = record.read_text().split()
    verdict = "ok" if code == "0" else f"FAILED with exit code {code}"
    skipped = sum(result.skipped for result in results.values())
    print(f"{record.stem:15} {seconds:>7} {len(results) or '':>6} {skipped or '':>8} {verdict}")
    for test_id, result in results.items():
        if result.crashed:
            print(f"    {test_id} (its worker crashed or timed out, which ended the target)")
        elif result.failed:
            print(f"    {test_id}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("reports", type=Path, help="the directory of reports")
    parser.add_argument("seconds", type=int, help="the duration of the whole run, in which some steps overlap")
    parser.add_argument("steps", nargs="+")
    options = parser.parse_args()
    results_of_steps = {step: read_results(options.reports / f"{step}.xml") for step in options.steps}
    print_files(results_of_steps)
    print(f"\n{'target':15} {'seconds':>7} {'tests':>6} {'skipped':>8} result")
    for step, results in results_of_steps.items():
        print_step(options.reports / f"{step}.step", results)
    print(f"{'whole run':15} {options.seconds:7} {sum(map(len, results_of_steps.values())):6}")


if __name__ == "__main__":
    main()
