/* Lists of TCP or UDP ports such as "80,8000-8080". Pure, and inline because the daemon and the proxy process both
 * read them. */
#ifndef COVEY_SERVER_MODEL_PORT_LISTS_H
#define COVEY_SERVER_MODEL_PORT_LISTS_H

#include "proto/core/core.h"

#include <stdio.h>
#include <string.h>

enum {
    PORT_MAX = 65535,
    PORT_COUNT_MAX = PORT_MAX + 1, /* of a list whose ports are mapped or opened one by one */
    PORT_RANGE_BYTES_MAX = 32,
};

/* Reads the port or range at *at and advances past its comma. Returns false at the end of the list or at an invalid
 * item. */
static inline bool port_list_next_range(const char **at, int64_t *first, int64_t *last)
{
    char item[PORT_RANGE_BYTES_MAX];
    const size_t length = strcspn(*at, ",");
    if (length >= sizeof item) {
        return false;
    }
    snprintf(item, sizeof item, "%.*s", (int)length, *at);
    char *dash = strchr(item, '-');
    if (dash != NULL) {
        *dash++ = '\0';
    }
    if (parse_i64(item, 0, PORT_MAX, first) != 0 ||
        parse_i64(dash != NULL ? dash : item, *first, PORT_MAX, last) != 0) {
        return false;
    }
    *at += length;
    if ((*at)[0] == ',' && (*at)[1] != '\0') { /* a comma at the end stays, as an invalid item */
        (*at)++;
    }
    return true;
}

/* The number of ports, repeated ones included; 0 for an empty list, -1 for an invalid one. */
static inline int64_t port_list_count(const char *list)
{
    int64_t count = 0;
    int64_t first = 0;
    int64_t last = 0;
    while (port_list_next_range(&list, &first, &last)) {
        count += last - first + 1;
    }
    return *list == '\0' ? count : -1;
}

struct port_walk {
    const char *at;
    int64_t next, last;
};

static inline struct port_walk port_walk_begin(const char *list)
{
    return (struct port_walk){.at = list, .next = 1};
}

/* The next port of the list; -1 at its end. */
static inline int64_t port_walk_next(struct port_walk *walk)
{
    if (walk->next > walk->last && !port_list_next_range(&walk->at, &walk->next, &walk->last)) {
        return -1;
    }
    return walk->next++;
}

#endif
