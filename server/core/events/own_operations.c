/* See own_operations.h. */
#include "own_operations.h"

#include "proto/rpc/account.h"

#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum { FIRST_FINAL_CODE = 200 }; /* of an operation's status_code */

struct unfinished {
    UT_hash_handle hh;
    char id[];
};

struct own_operations {
    const char *client;
    struct unfinished *unfinished; /* no more than the leader lets exist */
};

struct own_operations *own_operations_create(const struct caller *caller)
{
    struct own_operations *own = xcalloc(1, sizeof *own);
    own->client = caller_name(caller);
    return own;
}

void own_operations_free(struct own_operations *own)
{
    if (own == NULL) {
        return;
    }
    struct unfinished *operation = own->unfinished;
    HASH_CLEAR(hh, own->unfinished);
    while (operation != NULL) {
        struct unfinished *next = operation->hh.next;
        free(operation);
        operation = next;
    }
    free(own);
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

static bool is_own_operation(const struct own_operations *own, const Covey__V1__Event *event)
{
    const Google__Protobuf__Value *requestor =
        field_of(event->metadata, "requestor", GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE);
    return str_eq(event->type, "operation") && requestor != NULL &&
           str_eq(text_of(requestor->struct_value, "username"), own->client);
}

static void note_operation(struct own_operations *own, const Google__Protobuf__Struct *metadata)
{
    const char *id = text_of(metadata, "id");
    const Google__Protobuf__Value *code = field_of(metadata, "status_code", GOOGLE__PROTOBUF__VALUE__KIND_NUMBER_VALUE);
    /* Nobody waits for a token, which may be unfinished for days. */
    const bool awaited =
        code != NULL && code->number_value < FIRST_FINAL_CODE && !str_eq(text_of(metadata, "class"), "token");
    struct unfinished *operation = NULL;
    HASH_FIND_STR(own->unfinished, id, operation);
    if (operation != NULL && !awaited) {
        HASH_DEL(own->unfinished, operation);
        free(operation);
    } else if (operation == NULL && awaited) {
        const size_t bytes = strlen(id) + 1;
        operation = xcalloc(1, sizeof *operation + bytes);
        memcpy(operation->id, id, bytes);
        HASH_ADD_STR(own->unfinished, id, operation);
    }
}

bool own_operations_follow(struct own_operations *own, const Covey__V1__Event *event)
{
    if (own == NULL || !is_own_operation(own, event)) {
        return false;
    }
    note_operation(own, event->metadata);
    return true;
}

bool own_operations_are_running(const struct own_operations *own)
{
    return own != NULL && own->unfinished != NULL;
}
