/* The part of a list that a handler must read for one page.
 *
 * server/daemon/lists.c filters, sorts and cuts every list, so a handler may ignore the window and return all objects.
 * The handler of a list that can be long visits its rows in the order of their keys instead:
 *
 *     rows = sql_query(sql, "SELECT name FROM things WHERE name >= ?1 ORDER BY name", "s",
 *                      list_window_from(window, LIST_START));
 *     while (sql_next(rows) && list_window_take(window, LIST_KEY(sql_text(rows, 0)))) { ... }
 *
 * Objects outside the window are dropped from its response. If a filter leaves too few for the page, the handler runs
 * again with the next window. All functions accept NULL, which stands for the whole list. Thread: the handler's. */
#ifndef COVEY_SERVER_CORE_BASE_LIST_WINDOW_H
#define COVEY_SERVER_CORE_BASE_LIST_WINDOW_H

#include "proto/rpc/rpc.h"

enum { LIST_KEY_PARTS_MAX = 5 };

/* Identifies an object and its position in a list. The table in server/daemon/lists.c names the parts. A handler may
 * give only the first parts; the others are then NULL, which sorts like "". */
struct list_key {
    const char *parts[LIST_KEY_PARTS_MAX];
};
#define LIST_KEY(...) ((struct list_key){{__VA_ARGS__}})
#define LIST_START LIST_KEY(NULL)

struct filter;

struct list_window {
    const struct filter *filter; /* of the request; NULL if it has none */
    uint64_t event_number;
    bool is_page;
    bool one_project; /* the first part of a key is a project, and is ignored because the request names only one */
    bool ignore_case;
    struct arena *arena;
    struct list_key from; /* inclusive */
    size_t rows_left;
    struct list_key last_taken;
    bool is_full;
    struct list_key until; /* exclusive; valid if the window is full */
};

/* For the handler of a method in the table of lists. */
struct list_window *list_window_of(const struct rpc_call *call);
bool list_window_is_page(const struct list_window *window);
/* Among the keys that begin with `prefix`, returns the lowest value of the next part that can be in the window. Returns
 * NULL if none of these keys is; in SQL, `>= NULL` then selects nothing. */
const char *list_window_from(const struct list_window *window, struct list_key prefix);
/* Counts the next row. Returns false if the window ends before this row. Keys must not descend, and are copied. */
bool list_window_take(struct list_window *window, struct list_key key);
/* For a handler that visits all rows in order, with their whole keys: counts the row if it is in the window. */
bool list_window_select(struct list_window *window, struct list_key key);
/* Applies the request's filter, for a response that does not hold its objects in a plain list. */
bool list_window_matches(const struct list_window *window, const ProtobufCMessage *object);

/* Compares two keys like strcmp(). The window must not be NULL. */
int list_window_compare(const struct list_window *window, const struct list_key *a, const struct list_key *b);
bool list_window_contains(const struct list_window *window, const struct list_key *key);

#endif
