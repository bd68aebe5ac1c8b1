#include "common/rpc/accept_queue.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <utlist.h>

struct nl_accepted {
    struct nl_accepted *prev, *next;
    int fd;
    socklen_t len;
    struct sockaddr_storage address;
};

bool nl_accept_queue_push(struct nl_accept_queue *queue, int fd,
                          const struct sockaddr_storage *address, socklen_t len, bool of_many) {
    struct nl_accepted *x = malloc(sizeof *x);
    if (x == NULL) {
        return false;
    }
    *x = (struct nl_accepted){.fd = fd, .len = len, .address = *address};
    if (of_many) {
        DL_APPEND(queue->many, x);
    } else {
        DL_APPEND(queue->few, x);
    }
    queue->n++;
    return true;
}

int nl_accept_queue_pop(struct nl_accept_queue *queue, struct sockaddr *address, socklen_t *len) {
    struct nl_accepted **list = queue->few != NULL ? &queue->few : &queue->many, *x = *list;
    if (x == NULL) {
        return -1;
    }
    DL_DELETE(*list, x);
    queue->n--;
    if (address != NULL && len != NULL) {
        memcpy(address, &x->address, x->len < *len ? x->len : *len);
        *len = x->len;
    }
    int fd = x->fd;
    free(x);
    return fd;
}

void nl_accept_queue_close(struct nl_accept_queue *queue) {
    int fd;
    while ((fd = nl_accept_queue_pop(queue, NULL, NULL)) >= 0) {
        close(fd);
    }
}
