"""Makes `import market` in a checkout an alias of `wwwserve.market`, for programs written for 0.1.0."""

from wwwserve.former_names import FINDER

FINDER.replace(__name__)
