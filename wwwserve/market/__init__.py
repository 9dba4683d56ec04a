"""The rules of the market, shared by the simulator and live nodes."""
