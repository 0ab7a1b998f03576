/* The lists of resources, and the keys that order their pages. */
#ifndef COVEY_SERVER_DAEMON_LIST_TABLE_H
#define COVEY_SERVER_DAEMON_LIST_TABLE_H

#include "server/core/base/list_window.h"

struct list_type {
    const char *method;
    const char *objects; /* the response's field */
    /* The objects' text fields that identify them. They must not change while an object exists. */
    struct list_key key_fields;
    void (*adjust_key)(struct list_key *key, struct arena *arena); /* may be NULL */
    bool ignore_case;
    bool handler_filters; /* the handler applies the filter, because it can avoid reading what does not match */
};

/* Returns NULL if the method is not a list of resources. */
const struct list_type *list_type_of(const struct method *method);

#endif
