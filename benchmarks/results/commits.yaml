# Files of `wwwserve evaluate --suite` name no commit, so that equal results are equal bytes. By folder, the commit that last wrote them:
paper: 3d864ec18c948691e88afc7b43facf52696267a9
learning: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
extended: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
