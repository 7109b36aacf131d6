"""Reads tests/parts.toml, which assigns each test to a part and a tier."""

import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Self

# The lists of tests that each command runs.
INCLUDED = {"quick": ["quick"], "ci": ["quick", "ci"], "full": ["quick", "ci", "full"], "release": ["release"]}
TIERS = tuple(INCLUDED)
LISTS = (*TIERS, "by_hand")


@dataclass
class Part:
    name: str
    about: str
    quick: list[str] = field(default_factory=list)
    ci: list[str] = field(default_factory=list)
    full: list[str] = field(default_factory=list)
    release: list[str] = field(default_factory=list)
    by_hand: list[str] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    needs: list[str] = field(default_factory=list)
    repeats: bool = False
    on_disk: bool = False
    alone: bool = False
    without_binary: bool = False

    def patterns(self) -> dict[str, str]:
        """The tier of each pattern."""
        return {pattern: tier for tier in LISTS for pattern in getattr(self, tier)}

    def longest_match(self, test: str) -> str:
        return max((it for it in self.patterns() if matches(it, test)), key=specificity, default="")


def is_command(name: str) -> bool:
    return name.startswith("$ ")


def matches(pattern: str, test: str) -> bool:
    return test == pattern if is_command(pattern) else begins_with(pattern, test)


def begins_with(pattern: str, test: str) -> bool:
    """One `*` in the pattern stands for any text."""
    start, _, rest = pattern.partition("*")
    return test.startswith(start) and rest in test[len(start) :]


def specificity(pattern: str) -> tuple[int, int]:
    """The text after a `*` only breaks ties, so an entry for one module overrides an entry for all modules."""
    return len(pattern.partition("*")[0]), len(pattern)


@dataclass
class Table:
    parts: dict[str, Part]
    needs: dict[str, list[str]] = field(default_factory=dict)
    budget_minutes: dict[str, float] = field(default_factory=dict)
    random: list[str] = field(default_factory=list)
    seed_variables: list[str] = field(default_factory=list)
    may_skip: dict[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> Self:
        data = tomllib.loads(text)
        return cls({name: Part(name, **fields) for name, fields in data.pop("part").items()}, **data)

    def owner(self, test: str) -> Part | None:
        """The part with the longest matching pattern, among those that don't repeat other parts' tests."""
        owners = [part for part in self.parts.values() if not part.repeats and part.longest_match(test)]
        return max(owners, key=lambda part: specificity(part.longest_match(test)), default=None)

    def tier(self, part: Part, test: str) -> str | None:
        """The tier in which `part` runs `test`, if it does."""
        pattern = part.longest_match(test)
        return part.patterns()[pattern] if pattern and (part.repeats or self.owner(test) is part) else None

    def tools(self, part: Part, test: str) -> list[str]:
        return part.needs + [tool for prefix, tools in self.needs.items() if test.startswith(prefix) for tool in tools]

    def all_tools(self) -> set[str]:
        return {tool.removesuffix("?") for tools in [*self.needs.values(), *(it.needs for it in self.parts.values())] for tool in tools}

    def unassigned(self, tests: Iterable[str]) -> list[str]:
        return [f"{test} has no tier" for test in tests if not self.owner(test)]

    def hidden(self, active_tests: Iterable[str]) -> list[str]:
        by_hand = [test for test in active_tests if (owner := self.owner(test)) and self.tier(owner, test) == "by_hand"]
        return [f"{test} is listed under by_hand, but has no #[ignore]" for test in by_hand]

    def long_stories(self, tests: Iterable[str]) -> list[str]:
        """Those of the root package's stories that only `full` runs."""
        stories = (test for test in tests if test.startswith(("e2e::", "model::")))
        return [test for test in stories if (owner := self.owner(test)) and self.tier(owner, test) == "full"]

    def stale(self, all_tests: list[str]) -> list[str]:
        """Entries without effect. A renamed test would otherwise change its tier unnoticed."""
        entries = [(part, it) for part in self.parts.values() for tier in LISTS for it in getattr(part, tier)]
        owned = [it for part, it in entries if not part.repeats]
        prefixes = [it for _, it in entries] + [*self.needs, *self.may_skip, *self.random]
        return [f"{it} is listed twice" for it in set(owned) if owned.count(it) > 1] + [
            f"{it} matches no test" for it in prefixes if not any(begins_with(it, test) for test in all_tests)
        ]
