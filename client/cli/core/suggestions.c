/* Errors for unknown commands and flags. They say what was probably meant: first by the habits of other programs, and
 * then by the spelling. */
#include "client/cli/core/command.h"
#include "client/cli/core/habits.h"
#include "proto/core/hint.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { CHOICES_MAX = 3 };

/* Flags of the stock clients that covey does not implement. */
static const struct {
    const char *path, *flag;
} flags_not_built[] = {
    {"remote add", "domain"},
};

static const struct flag *find_nearest_flag(const struct command *command, const char *name)
{
    const struct flag *found = NULL;
    size_t best = HINT_DISTANCE_MAX + 1;
    for (size_t i = 0; i < flag_table_count; i++) {
        const size_t away = edit_distance(name, flag_table[i].name);
        if (away < best && 2 * away < strlen(name) && command_has_flag(command, flag_table[i].id)) {
            best = away;
            found = &flag_table[i];
        }
    }
    return found;
}

/* `flag` is "--name" or "-x". */
static void hint_flag(const struct cli *cli, const struct command *command, const char *flag, struct error *err)
{
    const bool is_exec = command != NULL && str_eq(command->path, "exec");
    const bool after_command = is_exec && cli->argc > 1;
    const char *advice = after_command ? NULL : habit_flag_advice(command, flag);
    const struct flag *near = flag[1] == '-' && !after_command ? find_nearest_flag(command, flag + 2) : NULL;
    if (advice != NULL) {
        error_hint(err, "%s", advice);
    } else if (command_has_flag(command, "format") && command_list_has("-o,--output,--json", flag)) {
        error_hint(err, "--format or -f chooses the format");
    } else if (near != NULL) {
        error_hint(err, "did you mean --%s?", near->name);
    } else if (is_exec) {
        error_hint(err, "put -- before a command that has flags of its own");
    }
}

int flag_unknown(const struct cli *cli, const struct command *command, const char *name, size_t len, char letter,
                 const char *arg, struct error *err)
{
    for (size_t i = 0; command != NULL && i < countof(flags_not_built); i++) {
        const char *flag = flags_not_built[i].flag;
        if (strcmp(flags_not_built[i].path, command->path) == 0 && strlen(flag) == len &&
            strncmp(flag, name, len) == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "--%s of \"%s %s\" is not implemented", flag, cli->program,
                             command->path);
        }
    }
    char *flag = letter != '\0' ? xasprintf("-%c", letter) : xasprintf("--%.*s", (int)len, name);
    if (letter == '\0') {
        error_set(err, STATUS_INVALID_ARGUMENT, "unknown flag: %s", flag);
    } else if ((command != NULL && str_eq(command->path, "exec")) ||
               (letter == 'o' && command_has_flag(command, "format"))) {
        error_set(err, STATUS_INVALID_ARGUMENT, "unknown flag: %s", arg);
    } else {
        error_set(err, STATUS_INVALID_ARGUMENT, "unknown shorthand flag: '%c' in %s", letter, arg);
    }
    hint_flag(cli, command, flag, err);
    free(flag);
    return STATUS_INVALID_ARGUMENT;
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
    const char *habit = habit_command(group, word), *advice = habit_command_advice(group, word);
    if (turned == NULL && habit != NULL && !str_prefix(habit, group)) { /* the command is outside the group */
        buf_printf(&meant, "\"%s %s\"", program, habit);
    } else if (turned != NULL || habit != NULL) {
        buf_printf(&meant, "\"%s\"", turned != NULL ? turned->path : habit);
    } else if (advice == NULL) {
        list_in_other_groups(word, &meant);
    }
    if (meant.len == 0 && advice == NULL && near != NULL) {
        buf_printf(&meant, "\"%s\"", near);
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "unknown command \"%s\" for \"%s%s%s\"%s%s%s", word, program, space, group,
              meant.len > 0 ? "; did you mean " : "", meant.len > 0 ? meant.data : "", meant.len > 0 ? "?" : "");
    if (meant.len == 0 && advice != NULL) {
        error_hint(err, "%s", advice);
    }
    buf_free(&meant);
    return STATUS_INVALID_ARGUMENT;
}
