"""A routing rule of your own: the request goes to the provider with the lowest quote.

wwwserve evaluate env=coding-agents "policies=[examples.own_quote:quote,cache_aware,least_requests]"
live_bridge serve --engine fake --policy examples.own_quote:quote
"""

from wwwserve import QuoteFeatures


def quote(features: QuoteFeatures) -> float:
    """Charge for the risk of a miss, and for the wait until the first token times the size of the batch."""
    batch = features.running + features.waiting + 1.0
    return features.miss_chance + features.cost_per_s * features.first_token_s * batch
