#include "sysfs.h"

#include "proto/core/core.h"
#include "proto/core/error.h"
#include <dirent.h>
#include <limits.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SYSFS_TEXT_MAX = 4 << 20 }; /* /proc/cpuinfo of a machine with many threads */

#define PATH_OF(path, root, format)                                     \
    char path[PATH_MAX];                                                \
    do {                                                                \
        va_list args;                                                   \
        va_start(args, format);                                         \
        int used = snprintf(path, sizeof path, "%s", root);             \
        vsnprintf(path + used, sizeof path - (size_t)used, format, args); \
        va_end(args);                                                   \
    } while (0)

static char *read_text(const char *path)
{
    struct buf text = {0};
    struct error ignored = ERROR_INIT;
    if (file_read(path, SYSFS_TEXT_MAX, &text, &ignored) != STATUS_OK || text.data == NULL) {
        buf_free(&text);
        return xstrdup("");
    }
    while (text.len > 0 && strchr(" \t\n", text.data[text.len - 1]) != NULL) {
        text.data[--text.len] = '\0';
    }
    return buf_take(&text);
}

char *sysfs_text(const char *root, const char *format, ...)
{
    PATH_OF(path, root, format);
    return read_text(path);
}

int64_t sysfs_number(const char *root, int64_t fallback, const char *format, ...)
{
    PATH_OF(path, root, format);
    char *text = read_text(path), *end;
    int64_t value = strtoll(text, &end, 10);
    value = end == text ? fallback : value;
    free(text);
    return value;
}

bool sysfs_exists(const char *root, const char *format, ...)
{
    PATH_OF(path, root, format);
    return access(path, F_OK) == 0;
}

char *sysfs_link(const char *root, const char *format, ...)
{
    PATH_OF(path, root, format);
    char target[PATH_MAX];
    ssize_t n = readlink(path, target, sizeof target - 1);
    target[n > 0 ? n : 0] = '\0';
    const char *last = strrchr(target, '/');
    return xstrdup(last != NULL ? last + 1 : target);
}

json_t *sysfs_names(const char *root, const char *folder, const char *prefix)
{
    json_t *names = json_array();
    struct dirent **found;
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s%s", root, folder);
    int count = scandir(path, &found, NULL, versionsort);
    for (int i = 0; i < count; i++) {
        if (found[i]->d_name[0] != '.' && str_prefix(found[i]->d_name, prefix)) {
            json_array_append_new(names, json_string(found[i]->d_name));
        }
        free(found[i]);
    }
    if (count >= 0) {
        free(found);
    }
    return names;
}

char *sysfs_value(const char *text, const char *key)
{
    size_t len = strlen(key);
    for (const char *line = text; line != NULL; line = strchr(line, '\n') != NULL ? strchr(line, '\n') + 1 : NULL) {
        const char *at = line + len;
        if (strncmp(line, key, len) != 0) {
            continue;
        }
        at += strspn(at, " \t");
        if (*at == ':') {
            at += 1 + strspn(at + 1, " \t");
            return xasprintf("%.*s", (int)strcspn(at, "\n"), at);
        }
    }
    return xstrdup("");
}

bool sysfs_listed(const char *list, int64_t n)
{
    while (*list != '\0') {
        char *end;
        int64_t first = strtoll(list, &end, 10), last = first;
        if (end == list) {
            return false;
        }
        if (*end == '-') {
            last = strtoll(end + 1, &end, 10);
        }
        if (n >= first && n <= last) {
            return true;
        }
        list = end + (*end == ',');
    }
    return false;
}
