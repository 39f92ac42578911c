"""The class of the commands that can delete data or end sessions. They ignore no part of their command line."""

from __future__ import annotations

from collections import Counter

import click


class StrictCommand(click.Command):
    """A command that refuses a repeated option, and lists its options after an unknown one.

    Click alone would use the last value, so `--delete 7 --delete all` would delete all jobs.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:  # the shell's completion parses unfinished lines
            self._check(ctx, args)
        return super().parse_args(ctx, args)

    def _check(self, ctx: click.Context, args: list[str]) -> None:
        options = [each for each in self.params if isinstance(each, click.Option)]
        try:
            _, _, given = self.make_parser(ctx).parse_args(list(args))
        except click.NoSuchOption as error:
            known = ", ".join(option.opts[-1] for option in options)
            raise click.UsageError(f"{error.format_message()}\nThe options are: {known}.", ctx) from None
        counts = Counter(given)
        for option in options:
            if counts[option] > 1 and not (option.multiple or option.is_flag):
                raise click.UsageError(f"{option.opts[-1]} is given twice; run the command once for each value", ctx)
