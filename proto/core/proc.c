/* See proc.h. */
#include "proc.h"

#include "core.h"
#include <stdlib.h>
#include <string.h>

enum {
    FILE_BYTES_MAX = 1 << 20, /* "status" lists up to 65,536 groups of 11 bytes */
    PARENT_FIELD = 2,         /* of "stat", counted after the name */
    START_FIELD = 20,
    MASK_BITS = 64,
};

/* Frees the path. */
static char *read_whole(char *path)
{
    struct buf text = {0};
    const int status = file_read(path, FILE_BYTES_MAX, &text, ERROR_IGNORED);
    free(path);
    if (status != STATUS_OK) {
        buf_free(&text);
        return NULL;
    }
    return buf_take(&text);
}

char *proc_read(int64_t pid, const char *name)
{
    return read_whole(xasprintf("/proc/%lld/%s", (long long)pid, name));
}

char *proc_read_at(int directory, const char *name)
{
    return read_whole(xasprintf("/proc/self/fd/%d/%s", directory, name));
}

/* The text is "PID (NAME) STATE PARENT …". The name is not escaped, and may contain parentheses and newlines. */
static bool parse_stat(char *text, struct proc_stat *out)
{
    const char *fields[START_FIELD];
    char *rest = strrchr(text, ')');
    int64_t parent = 0;
    int64_t ticks = 0;
    if (rest == NULL || rest[1] != ' ') {
        return false;
    }
    rest += 2;
    for (size_t i = 0; i < START_FIELD; i++) {
        fields[i] = strsep(&rest, " \n");
    }
    if (strlen(fields[0]) != 1 || parse_i64(fields[PARENT_FIELD - 1], 0, INT32_MAX, &parent) != 0 ||
        parse_i64(fields[START_FIELD - 1], 0, INT64_MAX, &ticks) != 0) {
        return false;
    }
    *out = (struct proc_stat){fields[0][0], (int32_t)parent, ticks};
    return true;
}

bool proc_read_stat(int64_t pid, struct proc_stat *out)
{
    char *text = proc_read(pid, "stat");
    const bool found = text != NULL && parse_stat(text, out);
    free(text);
    return found;
}

const char *proc_status_field(const char *status, const char *name)
{
    const size_t length = strlen(name);
    for (const char *line = status; *line != '\0'; line += strcspn(line, "\n"), line += *line == '\n') {
        if (strncmp(line, name, length) == 0 && line[length] == ':') {
            return line + length + 1;
        }
    }
    return "";
}

bool proc_has_signal(int64_t pid, const char *mask, int signo)
{
    covey_assert(signo >= 1 && signo <= MASK_BITS);
    char *status = proc_read(pid, "status");
    const uint64_t signals = status != NULL ? strtoull(proc_status_field(status, mask), NULL, 16) : 0;
    free(status);
    return (signals >> (signo - 1) & 1) != 0;
}

/* A line is "4:memory:/lxc.payload.c1". The path may contain colons, but the kernel allows no newline in it. */
bool proc_next_cgroup(char **rest, struct proc_cgroup *out)
{
    for (char *line; (line = strsep(rest, "\n")) != NULL;) {
        strsep(&line, ":");
        const char *controllers = strsep(&line, ":");
        if (line != NULL && *line == '/') {
            *out = (struct proc_cgroup){controllers, line};
            return true;
        }
    }
    return false;
}
