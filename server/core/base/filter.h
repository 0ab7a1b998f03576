/* The filter grammar of lists (spec/api.md 1.7) over JSON objects. Pure; a filter belongs to one thread at a time. */
#ifndef COVEY_SERVER_BASE_FILTER_H
#define COVEY_SERVER_BASE_FILTER_H

#include "proto/rpc/codec.h"

enum { FILTER_CLAUSES_MAX = 64, FILTER_BYTES_MAX = 4096 };

struct filter;
/* INVALID_ARGUMENT `Invalid filter: <reason>`. The caller frees with filter_free (NULL is fine). */
int filter_parse(const char *text, struct filter **out, struct error *err);
/* Refuses fields and patterns that would give a wrong result for objects of this type; see filter_fields.h. */
int filter_check(const struct filter *filter, const ProtobufCMessageDescriptor *type, struct error *err);
/* Also returns false if a pattern costs too much to decide, so call filter_check_matches() after the last object. */
bool filter_match(const struct filter *filter, const json_t *object);
/* Fails if filter_match() has left an object undecided. Accepts NULL. */
int filter_check_matches(const struct filter *filter, struct error *err);
/* Whether a clause names this top-level field, or something in it. */
bool filter_reads(const struct filter *filter, const char *name);
/* Like filter_match(), over the JSON of a message. */
bool filter_match_message(const struct filter *filter, const ProtobufCMessage *message);
/* Decides from some top-level text fields of an object, if the others cannot change the result. */
struct filter_field {
    const char *name, *value;
};
enum filter_verdict { FILTER_EXCLUDES, FILTER_UNDECIDED, FILTER_MATCHES };
enum filter_verdict filter_match_fields(const struct filter *filter, const struct filter_field *fields, size_t count);
/* A word that this field must equal in every match, apart from letter case; NULL if there is none. For fields whose
 * text is printable ASCII. The word belongs to the filter. */
const char *filter_required_word(const struct filter *filter, const char *field);
void filter_free(struct filter *filter);

#endif
