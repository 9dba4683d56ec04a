# Files of `wwwserve evaluate --suite` name no commit, so that equal results are equal bytes. By folder, the commit that last wrote them:
paper: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
learning: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
extended: 44efdf6a8cd5ed8f4a319754b520fb0ad173592a
