"""The rules of the market, shared by the simulator and live nodes."""

if __name__ == "market":
    from wwwserve.former_names import FINDER

    FINDER.replace(__name__)
