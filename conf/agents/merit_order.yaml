# Autoscaler: each provider runs while cheaper ones do not cover the demand
name: merit_order
