"""Lists of requests, linked by their field `next`: compiled rules allocate nothing, and a request is in one list at a time.

A list is the index of its head, NONE when it is empty. Its owner stores the head that a change returns.
"""

from wwwserve.market.jit import jit

NONE = -1


@jit
def insert(requests, head, previous, r):
    """Link request r behind `previous`, or in front where that is NONE; returns the head."""
    if previous == NONE:
        requests[r].next = head
        return r
    requests[r].next = requests[previous].next
    requests[previous].next = r
    return head


@jit
def append(requests, head, tail, r):
    """Link request r at the end; `tail` is not read where the list is empty. Returns the head."""
    return insert(requests, head, NONE if head == NONE else tail, r)


@jit
def remove(requests, head, previous, r):
    """Unlink request r, which stands behind `previous`, or in front where that is NONE; returns the head."""
    following = requests[r].next
    requests[r].next = NONE
    if previous == NONE:
        return following
    requests[previous].next = following
    return head


@jit
def find_previous(requests, head, r):
    """The request before r, which must be in the list; NONE for its head."""
    previous = NONE
    while head != r:
        previous = head
        head = requests[head].next
    return previous
