/* See used_by.h. */
#include "used_by.h"

#include "proto/core/core.h"
#include "proto/core/url.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Decodes the first `len` bytes of a part of a URL. The caller frees the result. */
static char *decoded(const char *part, size_t len)
{
    struct arena arena;
    arena_init(&arena);
    char *copy = xstrdup(url_decode(&arena, part, len));
    arena_clear(&arena);
    return copy;
}

/* Returns the value of `key` in a URL, or NULL. The caller frees it. */
static char *parameter(const char *url, const char *key)
{
    const char *at = strchr(url, '?');
    for (size_t len = strlen(key); at != NULL; at = strchr(at + 1, '&')) {
        if (strncmp(at + 1, key, len) == 0 && at[len + 1] == '=') {
            return decoded(at + len + 2, strcspn(at + len + 2, "&"));
        }
    }
    return NULL;
}

/* "/1.0/instances/c1?project=dev" is `c1 (project "dev")` in the list `instances`. */
static void add_user(json_t *users, const char *url, const char *project)
{
    static const char start[] = "/1.0/", volumes[] = "storage-pools/";
    static const char *const keys[] = {"project", "target"};
    if (strncmp(url, start, sizeof start - 1) != 0) {
        return;
    }
    const char *from = url + sizeof start - 1;
    const bool volume = strncmp(from, volumes, sizeof volumes - 1) == 0;
    char *kind = volume ? xstrdup("volumes") : decoded(from, strcspn(from, "/?"));
    for (int skipped = 0; from != NULL && skipped < (volume ? 4 : 1); skipped++) { /* <pool>/volumes/<type>/ */
        from = strchr(from, '/');
        from = from != NULL ? from + 1 : NULL;
    }
    if (from != NULL) {
        struct buf text = {0};
        char *name = decoded(from, strcspn(from, "/?"));
        const char *before = " (";
        buf_puts(&text, name);
        for (size_t i = 0; i < countof(keys); i++) {
            char *value = parameter(url, keys[i]);
            if (value != NULL && !(i == 0 && str_eq(value, project))) {
                buf_printf(&text, "%s%s \"%s\"", before, keys[i], value);
                before = ", ";
            }
            free(value);
        }
        buf_puts(&text, before[0] == ',' ? ")" : "");
        if (json_object_get(users, kind) == NULL) {
            json_object_set_new(users, kind, json_array());
        }
        json_array_append_new(json_object_get(users, kind), json_string(text.data));
        buf_free(&text);
        free(name);
    }
    free(kind);
}

json_t *used_by_kinds(const json_t *object, const char *project)
{
    json_t *users = json_object(), *url = NULL;
    size_t index = 0;
    json_array_foreach(json_object_get(object, "used_by"), index, url)
    {
        add_user(users, json_string_value(url), project);
    }
    return users;
}
