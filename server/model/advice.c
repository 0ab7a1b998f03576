/* See advice.h. */
#include "advice.h"

#include "proto/core/cleanup.h"
#include "proto/core/text_line.h"

#include <stdarg.h>
#include <string.h>

static Advice *advice_create(struct arena *arena)
{
    Advice *advice = arena_alloc(arena, sizeof *advice);
    covey__v1__advice__init(advice);
    return advice;
}

static void add_action(Advice *advice, Covey__V1__AdvisedAction *action, struct arena *arena)
{
    advice->actions = arena_grow(arena, advice->actions, advice->n_actions, sizeof(void *));
    advice->actions[advice->n_actions++] = action;
}

static char *join_sentences(const char *first, const char *second, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s", first, *first != '\0' && *second != '\0' ? " " : "", second);
}

static void insert_advice(Advice *out, struct buf *text, const Advice *other, struct arena *arena)
{
    if (other == NULL || *other->text == '\0') { /* leaves no double space */
        if (text->len > 0 && text->data[text->len - 1] == ' ') {
            text->data[--text->len] = '\0';
        }
    }
    if (other == NULL) {
        return;
    }
    buf_puts(text, other->text);
    out->last_resort = join_sentences(out->last_resort, other->last_resort, arena);
    for (size_t i = 0; i < other->n_actions; i++) {
        add_action(out, other->actions[i], arena);
    }
}

static Advice *format_advice(struct arena *arena, const char *format, va_list args)
{
    Advice *out = advice_create(arena);
    AUTO(buf_free) struct buf text = {0};
    for (const char *at = format; *at != '\0'; at++) {
        if (*at != '%') {
            buf_add(&text, at, 1);
            continue;
        }
        switch (*++at) {
        case 's':
            buf_puts(&text, va_arg(args, const char *));
            break;
        case 'd':
            buf_printf(&text, "%d", va_arg(args, int));
            break;
        case 'z':
            buf_printf(&text, "%zu", va_arg(args, size_t));
            at++;
            break;
        case 'p':
            insert_advice(out, &text, va_arg(args, const Advice *), arena);
            at += text.len == 0 && at[1] == ' '; /* empty advice leaves no space at the start either */
            break;
        default:
            covey_assert(*at == '%');
            buf_puts(&text, "%");
        }
    }
    out->text = text_one_line(text.len > 0 ? text.data : "", arena);
    return out;
}

Advice *advise(struct arena *arena, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    Advice *advice = format_advice(arena, format, args);
    va_end(args);
    return advice;
}

Advice *last_resort(struct arena *arena, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    Advice *advice = format_advice(arena, format, args);
    va_end(args);
    advice->last_resort = join_sentences(advice->text, advice->last_resort, arena);
    advice->text = "";
    for (size_t i = 0; i < advice->n_actions; i++) {
        advice->actions[i] = arena_memdup(arena, advice->actions[i], sizeof *advice->actions[i]);
        advice->actions[i]->last_resort = true;
    }
    return advice;
}

Advice *advise_action(const struct advised_action *action, struct arena *arena)
{
    Covey__V1__AdvisedAction *message = action_message(action, arena);
    Advice *advice = advise(arena, "\"%s\"", message->command_line);
    add_action(advice, message, arena);
    return advice;
}

Advice *advice_join(const Advice *list, const char *separator, const Advice *item, struct arena *arena)
{
    bool is_listed = list != NULL && item->n_actions == 0 && strstr(list->text, item->text) != NULL;
    for (size_t i = 0; list != NULL && item->n_actions > 0 && i < list->n_actions; i++) {
        is_listed = is_listed || str_eq(list->actions[i]->command_line, item->actions[0]->command_line);
    }
    return is_listed ? advise(arena, "%p", list) : advise(arena, "%p%s%p", list, list != NULL ? separator : "", item);
}

char *advice_text(const Advice *advice, struct arena *arena)
{
    if (advice == NULL) {
        return "";
    }
    const char *last =
        *advice->last_resort != '\0' ? arena_printf(arena, LAST_RESORT_LABEL "%s", advice->last_resort) : "";
    return join_sentences(advice->text, last, arena);
}

static Advice *select_part(const Advice *advice, bool is_last, struct arena *arena)
{
    Advice *part = advice_create(arena);
    if (advice == NULL) {
        return part;
    }
    part->text = is_last ? "" : advice->text;
    part->last_resort = is_last ? advice->last_resort : "";
    for (size_t i = 0; i < advice->n_actions; i++) {
        if ((bool)advice->actions[i]->last_resort == is_last) {
            add_action(part, advice->actions[i], arena);
        }
    }
    return part;
}

Advice *advice_first_part(const Advice *advice, struct arena *arena)
{
    return select_part(advice, false, arena);
}

Advice *advice_last_part(const Advice *advice, struct arena *arena)
{
    return select_part(advice, true, arena);
}

ProtobufCBinaryData advice_pack(const Advice *advice, struct arena *arena)
{
    const size_t bytes = advice != NULL ? covey__v1__advice__get_packed_size(advice) : 0;
    const ProtobufCBinaryData packed = {.len = bytes, .data = arena_alloc(arena, bytes + 1)};
    if (advice != NULL) {
        covey__v1__advice__pack(advice, packed.data);
    }
    return packed;
}

Advice *advice_unpack(ProtobufCBinaryData packed, struct arena *arena)
{
    return packed.len > 0 ? covey__v1__advice__unpack(&arena->allocator, packed.len, packed.data) : NULL;
}

Advice *advice_copy(const Advice *advice, struct arena *arena)
{
    return advice_unpack(advice_pack(advice, arena), arena);
}

bool advice_equal(const Advice *a, const Advice *b)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const ProtobufCBinaryData first = advice_pack(a, &arena), second = advice_pack(b, &arena);
    return first.len == second.len && memcmp(first.data, second.data, first.len) == 0;
}
