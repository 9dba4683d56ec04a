# The files BENCHMARK/TASK.json of 0.18.0 and earlier name no commit. By folder, the commit that wrote them:
paper: 3d864ec18c948691e88afc7b43facf52696267a9
learning: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
extended: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
