"""Whitened gradient steps."""

import torch

from wwwserve.agents.training.nn.whitening import whitened


def fit(inputs, wanted, *, enabled):
    torch.manual_seed(0)
    layer = torch.nn.Linear(inputs.shape[1], 1)
    start, adam = layer.weight.detach().clone(), torch.optim.Adam(layer.parameters(), lr=0.03)
    with whitened(layer, adam, enabled=enabled):
        for _ in range(200):
            loss = (layer(inputs)[:, 0] - wanted).square().mean()
            adam.zero_grad()
            loss.backward()
            adam.step()
    return float(loss.detach()), (layer.weight.detach() - start)[0]


def test_a_small_difference_of_two_inputs_is_learned_sooner_and_a_constant_input_is_left_alone():
    common, difference = torch.randn(2, 512, generator=torch.Generator().manual_seed(0))
    inputs = torch.stack([0.7 + 0.1 * common, 0.7 + 0.1 * common + 0.05 * difference, torch.ones(512)], dim=1)
    plain, _ = fit(inputs, difference, enabled=False)
    loss, change = fit(inputs, difference, enabled=True)
    assert loss < plain / 10
    assert change[2] == 0
