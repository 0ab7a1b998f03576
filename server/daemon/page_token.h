/* The token that continues a list. It holds the key of the last object that the client has received, so it needs no
 * state on any member and does not expire. A checksum binds it to its request; it grants nothing. Pure. */
#ifndef COVEY_SERVER_DAEMON_PAGE_TOKEN_H
#define COVEY_SERVER_DAEMON_PAGE_TOKEN_H

#include "server/core/base/list_window.h"

struct page_token {
    uint64_t event_number; /* of the list's first page */
    struct list_key last;
};

/* `scope` is any text that identifies the list. Results live in the arena. */
char *page_token_encode(const struct page_token *token, const char *scope, struct arena *arena);
/* INVALID_ARGUMENT if the text is damaged or was made for another scope. */
int page_token_decode(const char *text, const char *scope, struct page_token *out, struct arena *arena,
                      struct error *err);

#endif
