/* Hints that say what to do about an error. A hint follows the error's text after "; ", and leaves the text and the
 * status as they are, because clients of LXD match them. Each function that takes `err` returns its code. Pure. */
#ifndef COVEY_CORE_HINT_H
#define COVEY_CORE_HINT_H

#include "error.h"
#include <protobuf-c/protobuf-c.h>
#include <stddef.h>

enum {
    HINT_ITEMS_MAX = 5,    /* the objects that a hint names; it counts the others */
    HINT_WORD_MAX = 64,    /* bytes of a word whose spelling is compared */
    HINT_DISTANCE_MAX = 2, /* edits by which a suggestion may differ from what was typed */
};

int error_hint(struct error *err, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Adds "use a, b or c". `choices` is separated by spaces. */
int error_hint_choices(struct error *err, const char *choices);
/* Refuses a value that is none of `choices`: sets INVALID_ARGUMENT with this text, and lists them. */
int error_choice(struct error *err, const char *choices, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
/* The same for the value of a request's field. */
int error_invalid_choice(struct error *err, const char *field, const char *choices, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));

/* Lists the fields of a message as the choices. */
int error_hint_fields(struct error *err, const ProtobufCMessageDescriptor *message);
/* Lists the names of all architectures as the choices. */
int architecture_hint(struct error *err);

/* Adds "used by A, B and 7 more" for `count` users, of which `urls` has the first `named`, such as "/1.0/profiles/web".
 * The caller leaves out those that the client may not see. */
int error_hint_users(struct error *err, char *const *urls, size_t named, size_t count);

/* The number of insertions, deletions, replacements and swaps that turn `a` into `b`; SIZE_MAX for a word that is
 * longer than HINT_WORD_MAX. */
size_t edit_distance(const char *a, const char *b);

#endif
