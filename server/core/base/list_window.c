/* See list_window.h. */
#include "list_window.h"

#include "filter.h"

#include <string.h>
#include <strings.h>

struct list_window *list_window_of(const struct rpc_call *call)
{
    return (struct list_window *)rpc_call_object(call);
}

bool list_window_is_page(const struct list_window *window)
{
    return window != NULL && window->is_page;
}

static const char *part_of(const struct list_key *key, size_t index)
{
    return key->parts[index] != NULL ? key->parts[index] : "";
}

static int compare_parts(const struct list_window *window, const struct list_key *a, const struct list_key *b,
                         size_t count)
{
    for (size_t i = window->one_project ? 1 : 0; i < count; i++) {
        const char *left = part_of(a, i), *right = part_of(b, i);
        const int order = window->ignore_case ? strcasecmp(left, right) : strcmp(left, right);
        if (order != 0) {
            return order;
        }
    }
    return 0;
}

int list_window_compare(const struct list_window *window, const struct list_key *a, const struct list_key *b)
{
    return compare_parts(window, a, b, LIST_KEY_PARTS_MAX);
}

bool list_window_contains(const struct list_window *window, const struct list_key *key)
{
    return list_window_compare(window, key, &window->from) >= 0 &&
           (!window->is_full || list_window_compare(window, key, &window->until) < 0);
}

const char *list_window_from(const struct list_window *window, struct list_key prefix)
{
    if (!list_window_is_page(window)) {
        return "";
    }
    size_t length = 0;
    while (length < LIST_KEY_PARTS_MAX - 1 && prefix.parts[length] != NULL) {
        length++;
    }
    const int order = compare_parts(window, &prefix, &window->from, length);
    if (order < 0 || (window->is_full && list_window_compare(window, &prefix, &window->until) >= 0)) {
        return NULL;
    }
    return order == 0 ? part_of(&window->from, length) : "";
}

static struct list_key copy_key(const struct list_key *key, struct arena *arena)
{
    struct list_key copy;
    for (size_t i = 0; i < LIST_KEY_PARTS_MAX; i++) {
        copy.parts[i] = arena_strdup(arena, key->parts[i]);
    }
    return copy;
}

bool list_window_take(struct list_window *window, struct list_key key)
{
    if (!list_window_is_page(window)) {
        return true;
    }
    if (window->is_full) {
        return false;
    }
    /* Rows with one key stay in one window, and a window never ends where it begins. */
    if (list_window_compare(window, &key, &window->last_taken) <= 0) {
        return true;
    }
    if (window->rows_left == 0) {
        window->is_full = true;
        window->until = copy_key(&key, window->arena);
        return false;
    }
    window->rows_left--;
    window->last_taken = copy_key(&key, window->arena);
    return true;
}

bool list_window_select(struct list_window *window, struct list_key key)
{
    return !list_window_is_page(window) || (list_window_contains(window, &key) && list_window_take(window, key));
}

bool list_window_matches(const struct list_window *window, const ProtobufCMessage *object)
{
    return window == NULL || window->filter == NULL || filter_match_message(window->filter, object);
}
