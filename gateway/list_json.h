/* Converts a packed list to a JSON array. Several threads convert a long list, one piece at a time each. The pieces
 * reuse the memory that the packed form frees meanwhile. */
#ifndef COVEY_GATEWAY_LIST_JSON_H
#define COVEY_GATEWAY_LIST_JSON_H

#include "proto/rpc/codec.h"
#include "proto/rpc/packed.h"

enum { LIST_PIECES_MAX = 62 }; /* libmicrohttpd copies their table into the connection's limited memory */

/* The text is the pieces in order. Some may be empty. */
struct list_json {
    size_t count; /* at least one */
    struct buf pieces[LIST_PIECES_MAX];
};

/* `field` is the list's field in the response. The caller frees the pieces; after an error there are none. */
int list_json_convert(struct list_json *out, const struct field_info *field, struct rpc_packed *response,
                      struct error *err);

#endif
