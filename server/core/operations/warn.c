/* See warn.h. */
#include "warn.h"

#include "operations_private.h"
#include "proto/rpc/response_warnings.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

static void add_warning_locked(struct op *op, const char *text)
{
    const json_t *known = json_object_get(op->metadata, OPERATION_WARNINGS_KEY);
    struct warning_texts texts = {0};
    for (size_t i = 0; i < json_array_size(known); i++) {
        warning_texts_add(&texts, json_string_value(json_array_get(known, i)));
    }
    warning_texts_add(&texts, text);
    json_t *list = json_array();
    for (size_t i = 0; i < texts.count; i++) {
        json_array_append_new(list, json_string(texts.items[i]));
    }
    warning_texts_clear(&texts);
    if (op->metadata == NULL) {
        op->metadata = json_object();
    }
    json_object_set_new(op->metadata, OPERATION_WARNINGS_KEY, list);
}

void op_warn(struct op *op, const char *fmt, ...)
{
    char *text = NULL;
    va_list arguments;
    va_start(arguments, fmt);
    const int length = vasprintf(&text, fmt, arguments);
    va_end(arguments);
    covey_assert(length >= 0);
    pthread_mutex_lock(&ops.lock);
    add_warning_locked(op->parent != NULL ? op->parent : op, text);
    pthread_mutex_unlock(&ops.lock);
    free(text);
}

/* ---- the review of the operation's writes ---- */

struct review **op__review(struct op *op)
{
    const bool has_user = op->requestor.protocol[0] != '\0' && !str_eq(op->requestor.protocol, "cluster");
    if (!has_user) {
        return NULL;
    }
    return op->parent != NULL ? &op->parent->review : &op->review;
}

/* Everybody who sees the operation's project can read its metadata. */
static bool is_visible(const void *ud, const char *project)
{
    const struct op *op = ud;
    return str_empty(op->project) || str_eq(op->project, project);
}

void op__conclude_review(struct op *op)
{
    struct warning_texts texts = {0};
    review_conclude(&op->review, &(struct review_audience){is_visible, op}, &texts);
    for (size_t i = 0; i < texts.count; i++) {
        op_warn(op, "%s", texts.items[i]);
    }
    warning_texts_clear(&texts);
}
