/* Converts a packed list to JSON. Several threads convert a long list, one piece at a time each. */
#ifndef COVEY_GATEWAY_LIST_JSON_H
#define COVEY_GATEWAY_LIST_JSON_H

#include "proto/rpc/codec.h"
#include "proto/rpc/packed.h"

enum { LIST_PIECES_MAX = 62 }; /* libmicrohttpd copies their table into the connection's limited memory */

/* The elements, separated by commas, are the pieces in order. No piece is empty. */
struct list_json {
    size_t count;
    struct rpc_range pieces[LIST_PIECES_MAX];
    struct buf buffers[RPC_LIST_BUFFERS_MAX]; /* one for each thread */
};

/* `field` is the list's field in the response. Returns NULL after an error. */
struct list_json *list_json_convert(const struct field_info *field, struct rpc_packed *response, struct error *err);
void list_json_free(struct list_json *list); /* NULL is fine */

#endif
