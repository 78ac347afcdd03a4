"""Make Textual's themes readable. Some have colours for buttons, which have too little contrast as text."""

from __future__ import annotations

from dataclasses import replace

from textual.color import Color
from textual.theme import Theme

_BRIGHTNESS_MAX = 0.45  # of coloured text on a light background
_ACCENT_BRIGHTNESS_MIN = 0.55  # in a dark theme, where the accent also stands on a tint of itself


def with_readable_tones(theme: Theme) -> Theme:
    """Return `theme` with darker or lighter colours where they are too close to its background."""
    if theme.ansi:
        return theme
    if theme.dark:
        return replace(theme, accent=_lightened(theme.accent or theme.primary))
    return replace(
        theme,
        accent=_darkened(theme.accent),
        success=_darkened(theme.success),
        warning=_darkened(theme.warning),
        error=_darkened(theme.error),
    )


def _lightened(name: str) -> str:
    colour = Color.parse(name)
    if colour.brightness >= _ACCENT_BRIGHTNESS_MIN:
        return name
    return colour.blend(Color(255, 255, 255), 1 - (1 - _ACCENT_BRIGHTNESS_MIN) / (1 - colour.brightness)).hex


def _darkened(name: str | None) -> str | None:
    if name is None:
        return None
    colour = Color.parse(name)
    if colour.brightness <= _BRIGHTNESS_MAX:
        return name
    return colour.blend(Color(0, 0, 0), 1 - _BRIGHTNESS_MAX / colour.brightness).hex
