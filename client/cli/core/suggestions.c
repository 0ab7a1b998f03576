/* Errors for unknown commands and flags. They suggest a similar command, or say that the stock clients have a flag and
 * covey does not. */
#include "client/cli/core/command.h"
#include "proto/core/hint.h"
#include <stdlib.h>
#include <string.h>

enum { CHOICES_MAX = 3 };

/* Flags of the stock clients that covey does not implement. */
static const struct {
    const char *path, *flag;
} flags_not_built[] = {
    {"remote add", "domain"},
};

int flag_unknown(const struct cli *cli, const struct command *command, const char *name, size_t len, char letter,
                 const char *arg, struct error *err)
{
    for (size_t i = 0; command != NULL && i < sizeof(flags_not_built) / sizeof(*flags_not_built); i++) {
        const char *flag = flags_not_built[i].flag;
        if (strcmp(flags_not_built[i].path, command->path) == 0 && strlen(flag) == len &&
            strncmp(flag, name, len) == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "--%s of \"%s %s\" is not implemented", flag, cli->program,
                             command->path);
        }
    }
    if (command != NULL && strcmp(command->path, "exec") == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "unknown flag: %s; put -- before a command that has flags of its own", arg);
    }
    if (command_has_flag(command, "format") &&
        (letter != '\0' ? letter == 'o' : len == strlen("output") && str_prefix(name, "output"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "unknown flag: %s; --format or -f chooses the format", arg);
    }
    return letter != '\0' ? error_set(err, STATUS_INVALID_ARGUMENT, "unknown shorthand flag: '%c' in %s", letter, arg)
                          : error_set(err, STATUS_INVALID_ARGUMENT, "unknown flag: --%.*s", (int)len, name);
}

/* Returns the last word of `path` if it is directly below `group`, or NULL. */
static const char *word_below(const char *path, const char *group)
{
    size_t depth = strlen(group);
    if (depth > 0 && (strncmp(path, group, depth) != 0 || path[depth] != ' ')) {
        return NULL;
    }
    const char *last = depth > 0 ? path + depth + 1 : path;
    return strchr(last, ' ') == NULL && last[0] != '_' ? last : NULL;
}

static const char *find_nearest_command(const char *group, const char *word)
{
    static const char *const of_docker[][2] = {{"run", "launch"}, {"ps", "list"}};
    for (size_t i = 0; i < sizeof of_docker / sizeof *of_docker && *group == '\0'; i++) {
        if (str_eq(word, of_docker[i][0])) {
            return of_docker[i][1];
        }
    }
    const char *found = NULL;
    size_t best = HINT_DISTANCE_MAX + 1;
    for (size_t i = 0; i < command_count; i++) {
        const char *last = word_below(command_table[i].path, group);
        if (last == NULL) {
            continue;
        }
        size_t away = strlen(word) > 1 && strncmp(last, word, strlen(word)) == 0 ? 0 : edit_distance(word, last);
        if (away < best && away < strlen(word)) {
            best = away;
            found = last;
        }
    }
    return found;
}

/* Finds a command whose two words were typed in the wrong order, as in `lxc pull file`. */
static const struct command *find_swapped_command(const char *group, const char *word, const char *next)
{
    if (next == NULL) {
        return NULL;
    }
    char *path = xasprintf("%s%s%s %s", group, *group != '\0' ? " " : "", next, word);
    const struct command *found = command_find(path);
    free(path);
    return found;
}

/* Appends the commands of other groups that end with this word, as for `covey evacuate`, unless there are too many. */
static void list_in_other_groups(const char *word, struct buf *out)
{
    struct buf found = {0};
    size_t count = 0;
    for (size_t i = 0; i < command_count; i++) {
        const char *last = strrchr(command_table[i].path, ' ');
        if (last != NULL && strcmp(last + 1, word) == 0 && !str_prefix(command_table[i].path, "admin ")) {
            buf_printf(&found, "%s\"%s\"", count++ > 0 ? " or " : "", command_table[i].path);
        }
    }
    if (count > 0 && count <= CHOICES_MAX) {
        buf_puts(out, found.data);
    }
    buf_free(&found);
}

int command_unknown(const char *program, const char *group, const char *word, const char *next, struct error *err)
{
    const char *space = *group ? " " : "";
    struct buf meant = {0};
    const struct command *turned = find_swapped_command(group, word, next);
    const char *near = find_nearest_command(group, word);
    if (turned != NULL) {
        buf_printf(&meant, "\"%s\"", turned->path);
    } else {
        list_in_other_groups(word, &meant);
    }
    if (meant.len == 0 && near != NULL) {
        buf_printf(&meant, "\"%s\"", near);
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "unknown command \"%s\" for \"%s%s%s\"%s%s%s", word, program, space, group,
              meant.len > 0 ? "; did you mean " : "", meant.len > 0 ? meant.data : "", meant.len > 0 ? "?" : "");
    buf_free(&meant);
    return STATUS_INVALID_ARGUMENT;
}
