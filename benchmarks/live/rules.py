"""A load balancer's rule as a quote function, so that nodes and simulator can both play it."""

from wwwserve.market.quotes import QuoteFeatures


def least_requests(features: QuoteFeatures) -> float:
    return features.running + features.waiting
