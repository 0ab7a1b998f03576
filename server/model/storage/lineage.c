/* See lineage.h. */
#include "lineage.h"

#include <inttypes.h>
#include <stdckdint.h>
#include <string.h>

struct history {
    const char *id; /* not terminated */
    size_t length;
    struct lineage_position end;
};

struct lineage {
    struct history items[LINEAGE_HISTORIES_MAX];
    size_t count;
};

/* Returns the rest of the text, or NULL. */
static const char *parse_number(const char *text, int64_t *out)
{
    const size_t digits = strspn(text, "0123456789");
    *out = 0;
    for (size_t i = 0; i < digits; i++) {
        if (ckd_mul(out, *out, 10) || ckd_add(out, *out, text[i] - '0')) {
            return NULL;
        }
    }
    return digits > 0 ? text + digits : NULL;
}

/* Likewise. */
static const char *parse_history(const char *text, struct history *out)
{
    *out = (struct history){.id = text, .length = strcspn(text, ": "), .end = {INT64_MAX, INT64_MAX}};
    if (out->length == 0) {
        return NULL;
    }
    text += out->length;
    if (*text != ':') {
        return text;
    }
    text = parse_number(text + 1, &out->end.epoch);
    return text != NULL && *text == '.' ? parse_number(text + 1, &out->end.count) : NULL;
}

/* A malformed lineage has no histories. */
static struct lineage parse_lineage(const char *text)
{
    struct lineage out = {};
    while (text != NULL && out.count < LINEAGE_HISTORIES_MAX) {
        text = parse_history(text, &out.items[out.count++]);
        if (text != NULL && *text == '\0') {
            return out;
        }
        text = text != NULL && *text == ' ' ? text + 1 : NULL;
    }
    return (struct lineage){};
}

/* Where two lineages part: the last history that both have. */
struct fork {
    bool exists;
    struct lineage_position one, other; /* how far each has followed it */
    bool one_continues, other_continues;
};

static struct fork find_fork(const char *one_text, const char *other_text)
{
    const struct lineage one = parse_lineage(one_text), other = parse_lineage(other_text);
    struct fork fork = {};
    for (size_t i = 0; i < one.count; i++) {
        for (size_t k = 0; k < other.count; k++) {
            const struct history *a = &one.items[i], *b = &other.items[k];
            if (a->length == b->length && memcmp(a->id, b->id, a->length) == 0) {
                fork = (struct fork){true, a->end, b->end, i + 1 < one.count, k + 1 < other.count};
            }
        }
    }
    return fork;
}

static bool is_later(struct lineage_position one, struct lineage_position other)
{
    return one.epoch != other.epoch ? one.epoch > other.epoch : one.count > other.count;
}

enum lineage_relation lineage_compare(const char *one, const char *other)
{
    const struct fork fork = find_fork(one, other);
    if (!fork.exists) {
        return LINEAGE_UNKNOWN;
    }
    const bool one_has_more = fork.one_continues || is_later(fork.one, fork.other);
    const bool other_has_more = fork.other_continues || is_later(fork.other, fork.one);
    if (one_has_more) {
        return other_has_more ? LINEAGE_DIVERGED : LINEAGE_DESCENDANT;
    }
    return other_has_more ? LINEAGE_ANCESTOR : LINEAGE_SAME;
}

bool lineage_contains(const char *whole, const char *part)
{
    const enum lineage_relation relation = lineage_compare(whole, part);
    return relation == LINEAGE_SAME || relation == LINEAGE_DESCENDANT;
}

bool lineage_succeeds(const char *one, const char *other)
{
    const struct fork fork = find_fork(one, other);
    return fork.one_continues && !fork.other_continues;
}

const char *lineage_of_source(const char *copy, struct arena *arena)
{
    const struct lineage lineage = parse_lineage(copy);
    if (lineage.count == 0) {
        return "";
    }
    const struct history *last = &lineage.items[lineage.count - 1];
    return arena_strndup(arena, copy, (size_t)(last->id - copy) + last->length);
}

const char *lineage_at(const char *own, struct lineage_position position, struct arena *arena)
{
    return arena_printf(arena, "%s:%" PRId64 ".%" PRId64, lineage_of_source(own, arena), position.epoch,
                        position.count);
}

const char *lineage_branch(const char *copy, const char *history, struct arena *arena)
{
    const struct lineage lineage = parse_lineage(copy);
    if (lineage.count == 0) {
        return arena_strdup(arena, history);
    }
    return arena_printf(arena, "%s %s", lineage.items[lineage.count == LINEAGE_HISTORIES_MAX ? 1 : 0].id, history);
}
