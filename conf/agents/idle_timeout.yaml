# Autoscaler: releases idle engines, with routing that packs
name: idle_timeout
