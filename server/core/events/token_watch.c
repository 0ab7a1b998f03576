/* See token_watch.h. token_watches_end_expired() is in watchers.c, which has the list. */
#include "token_watch.h"

#include "proto/core/speedup.h"
#include "proto/rpc/account.h"

#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    /* A client opens the stream before it starts an operation, and its token may expire in between. */
    LIFE_S_MIN = 30,
    FIRST_FINAL_CODE = 200, /* of an operation's status_code */
};

struct unfinished {
    UT_hash_handle hh;
    char id[];
};

struct token_watch {
    const char *label;             /* NULL if the stream does not wait for operations */
    int64_t ends_at;               /* Unix seconds */
    struct unfinished *operations; /* no more than the leader lets exist */
};

static int64_t now_unix(void)
{
    return time_unix_ns() / 1000000000;
}

struct token_watch *token_watch_create(const struct caller *caller, bool can_resume)
{
    if (caller->account == NULL || !str_eq(caller->protocol, ACCOUNT_PROTOCOL)) {
        return NULL;
    }
    const int64_t earliest = now_unix() + speedup_shorten(LIFE_S_MIN);
    struct token_watch *watch = xcalloc(1, sizeof *watch);
    watch->label = can_resume ? NULL : caller->account->label;
    watch->ends_at = caller->account->expires_at > earliest ? caller->account->expires_at : earliest;
    return watch;
}

void token_watch_free(struct token_watch *watch)
{
    if (watch == NULL) {
        return;
    }
    struct unfinished *operation = watch->operations;
    HASH_CLEAR(hh, watch->operations);
    while (operation != NULL) {
        struct unfinished *next = operation->hh.next;
        free(operation);
        operation = next;
    }
    free(watch);
}

static const Google__Protobuf__Value *field_of(const Google__Protobuf__Struct *object, const char *key,
                                               Google__Protobuf__Value__KindCase kind)
{
    for (size_t i = 0; object != NULL && i < object->n_fields; i++) {
        const Google__Protobuf__Value *value = object->fields[i]->value;
        if (str_eq(object->fields[i]->key, key) && value != NULL && value->kind_case == kind) {
            return value;
        }
    }
    return NULL;
}

static const char *text_of(const Google__Protobuf__Struct *object, const char *key)
{
    const Google__Protobuf__Value *value = field_of(object, key, GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE);
    return value != NULL ? value->string_value : "";
}

static bool is_own_operation(const struct token_watch *watch, const Covey__V1__Event *event)
{
    const Google__Protobuf__Value *requestor =
        field_of(event->metadata, "requestor", GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE);
    return str_eq(event->type, "operation") && requestor != NULL &&
           str_eq(text_of(requestor->struct_value, "username"), watch->label);
}

static void note_operation(struct token_watch *watch, const Google__Protobuf__Struct *metadata)
{
    const char *id = text_of(metadata, "id");
    const Google__Protobuf__Value *code = field_of(metadata, "status_code", GOOGLE__PROTOBUF__VALUE__KIND_NUMBER_VALUE);
    /* Nobody waits for a token, which may be unfinished for days. */
    const bool awaited =
        code != NULL && code->number_value < FIRST_FINAL_CODE && !str_eq(text_of(metadata, "class"), "token");
    struct unfinished *operation = NULL;
    HASH_FIND_STR(watch->operations, id, operation);
    if (operation != NULL && !awaited) {
        HASH_DEL(watch->operations, operation);
        free(operation);
    } else if (operation == NULL && awaited) {
        const size_t bytes = strlen(id) + 1;
        operation = xcalloc(1, sizeof *operation + bytes);
        memcpy(operation->id, id, bytes);
        HASH_ADD_STR(watch->operations, id, operation);
    }
}

bool token_watch_passes(struct token_watch *watch, const Covey__V1__Event *event)
{
    if (watch == NULL) {
        return true;
    }
    const bool own = watch->label != NULL && is_own_operation(watch, event);
    if (own) {
        note_operation(watch, event->metadata);
    }
    return own || now_unix() < watch->ends_at;
}

bool token_watch_is_over(const struct token_watch *watch)
{
    return watch != NULL && watch->operations == NULL && now_unix() >= watch->ends_at;
}
