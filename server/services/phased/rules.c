/* The errors of the second phase, in LXD's order. Pure. */
#include "phased.h"
#include "proto/rpc/refusal.h"

#include <string.h>

const char *phased_state_text(int64_t state)
{
    switch (state) {
    case PHASED_PENDING:
        return "Pending";
    case PHASED_CREATED:
        return "Created";
    case PHASED_ERRORED:
        return "Errored";
    default:
        return "Unknown";
    }
}

int phased_type_check(const struct phased_kind *kind, const char *asked, const char *recorded, struct error *err)
{
    if (strcmp(asked, recorded) == 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "Requested %s %s \"%.30s\" doesn't match %s in existing database record \"%s\"", kind->what,
                     kind->type_word, asked, kind->type_word, recorded);
}

int phased_check(const struct phased_kind *kind, const struct phased_facts *facts, const char *type, bool has_new_keys,
                 struct error *err)
{
    if (!facts->exists) {
        error_set(err, STATUS_FAILED_PRECONDITION, "%s not pending on any node (use --target <node> first)",
                  kind->pending);
        return error_hint_shell(err, "in a cluster, run the same create command once with --target MEMBER for each "
                                     "member, and then once without --target");
    }
    if (!str_empty(facts->undefined)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "%s not defined on nodes: %s", kind->pending, facts->undefined);
        return error_hint_shell(err, "run the create command with --target MEMBER for each of them first");
    }
    if (phased_type_check(kind, type, facts->type, err) != STATUS_OK) {
        return err->code;
    }
    if (facts->state == PHASED_CREATED) {
        return error_because(err, CAUSE_EXISTS, STATUS_FAILED_PRECONDITION, "The %s is already created", kind->what);
    }
    if (facts->state == PHASED_ERRORED && has_new_keys) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "%s already partially created. Please do not specify any global config when re-running create",
                         kind->title);
    }
    return STATUS_OK;
}

int phased_same_config(const struct phased_kind *kind, const char *what, const struct settings *ours,
                       const struct settings *theirs, struct error *err)
{
    struct buf differ = {0};
    for (size_t i = 0, k = 0; i < ours->count || k < theirs->count;) { /* both are sorted */
        const char *a = i < ours->count ? ours->items[i].key : NULL,
                   *b = k < theirs->count ? theirs->items[k].key : NULL;
        const char *key = b == NULL || (a != NULL && strcmp(a, b) < 0) ? a : b;
        if (!kind->key_member(key) && !str_eq(settings_get(ours, key), settings_get(theirs, key))) {
            buf_printf(&differ, "%s%s", differ.len > 0 ? ", " : "", key);
        }
        i += str_eq(a, key);
        k += str_eq(b, key);
    }
    int status = differ.len == 0
                     ? STATUS_OK
                     : error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Mismatching config for %s: different values for keys: %s", what, differ.data);
    buf_free(&differ);
    return status;
}
