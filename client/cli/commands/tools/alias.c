/* Command aliases, which are stored in the client's configuration. An alias is expanded once, before parsing, so it may
 * have the name of the command that it stands for. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>
#include <string.h>

enum { WORDS_MAX = 4096 };

struct words {
    char **argv; /* the strings are borrowed, or last until the program exits */
    int argc;
};

static void add_word(struct words *words, const char *word)
{
    words->argv = xrealloc(words->argv, ((size_t)words->argc + 2) * sizeof(*words->argv));
    words->argv[words->argc++] = (char *)(uintptr_t)word;
    words->argv[words->argc] = NULL;
}

/* Returns the number of words of argv that the alias matches, or 0. */
static int match_alias(const char *name, char **argv, int argc)
{
    int count = 0;
    for (const char *word = name; *word != '\0'; count++) {
        const size_t len = strcspn(word, " ");
        if (count == argc || strlen(argv[count]) != len || strncmp(argv[count], word, len) != 0) {
            return 0;
        }
        word += len + strspn(word + len, " ");
    }
    return count;
}

/* Returns the expansion of the alias that matches the most words. */
static const char *find_alias(const json_t *aliases, char **argv, int argc, int *taken)
{
    const char *name, *found = NULL;
    json_t *value;
    *taken = 0;
    json_object_foreach((json_t *)(uintptr_t)aliases, name, value)
    {
        const int count = match_alias(name, argv, argc);
        if (count > *taken && json_is_string(value)) {
            *taken = count;
            found = json_string_value(value);
        }
    }
    return found;
}

/* Marks the arguments that a placeholder such as @ARG1@ uses. They are left out of @ARGS@. */
static int find_used_arguments(const char *value, int count, bool *used, struct error *err)
{
    for (const char *at = value; (at = strstr(at, "@ARG")) != NULL; at++) {
        int number = 0, len = 0;
        if (sscanf(at, "@ARG%4d@%n", &number, &len) != 1 || len == 0) {
            continue;
        }
        if (number < 1 || number > count) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "This alias needs %d arguments", number);
        }
        used[number - 1] = true;
    }
    return STATUS_OK;
}

/* Adds one word of the alias, with @ARG1@ and so on replaced. */
static void add_replaced(struct words *out, const char *word, char **args)
{
    struct buf text = {0};
    while (*word != '\0') {
        int number = 0, len = 0;
        if (sscanf(word, "@ARG%4d@%n", &number, &len) == 1 && len > 0) {
            buf_puts(&text, args[number - 1]);
            word += len;
        } else {
            buf_add(&text, word++, 1);
        }
    }
    add_word(out, buf_take(&text));
}

static void add_rest(struct words *out, char **args, int count, const bool *used)
{
    for (int i = 0; i < count; i++) {
        if (!used[i]) {
            add_word(out, args[i]);
        }
    }
}

/* Adds the words of `value`. The arguments replace @ARGS@, or are appended. */
static int expand_alias(struct words *out, const char *value, char **args, int count, struct error *err)
{
    bool *used = xcalloc((size_t)count + 1, sizeof(*used));
    bool placed = false;
    char *text = xstrdup(value), *rest = text;
    const int status = find_used_arguments(value, count, used, err);
    for (const char *word; status == STATUS_OK && (word = strsep(&rest, " ")) != NULL;) {
        if (strcmp(word, "@ARGS@") == 0) {
            placed = true;
            add_rest(out, args, count, used);
        } else if (word[0] != '\0') {
            add_replaced(out, word, args);
        }
    }
    if (status == STATUS_OK && !placed) {
        add_rest(out, args, count, used);
    }
    free(text);
    free(used);
    return status;
}

int alias_expand(struct cli *cli, int *argc, char ***argv, struct error *err)
{
    int first = 0, taken = 0;
    while (first < *argc && (*argv)[first][0] == '-') {
        first++;
    }
    if (first == *argc || *argc > WORDS_MAX || str_prefix((*argv)[first], "__")) {
        return STATUS_OK;
    }
    const char *value = find_alias(remote_aliases(cli), *argv + first, *argc - first, &taken);
    if (value == NULL) {
        return STATUS_OK;
    }
    struct words out = {0};
    for (int i = 0; i < first; i++) {
        add_word(&out, (*argv)[i]);
    }
    const int status = expand_alias(&out, value, *argv + first + taken, *argc - first - taken, err);
    *argv = out.argv; /* lasts until the program exits */
    *argc = out.argc;
    return status;
}

int run_alias_add(struct cli *cli, struct error *err)
{
    if (json_object_get(remote_aliases(cli), cli->argv[0]) != NULL) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Alias %s already exists", cli->argv[0]);
    }
    return remote_set_alias(cli, cli->argv[0], cli->argv[1], err);
}

int run_alias_remove(struct cli *cli, struct error *err)
{
    if (json_object_get(remote_aliases(cli), cli->argv[0]) == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "Alias %s doesn't exist", cli->argv[0]);
    }
    return remote_set_alias(cli, cli->argv[0], NULL, err);
}

int run_alias_rename(struct cli *cli, struct error *err)
{
    const json_t *aliases = remote_aliases(cli);
    const char *value = json_string_value(json_object_get(aliases, cli->argv[0]));
    if (value == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "Alias %s doesn't exist", cli->argv[0]);
    }
    if (json_object_get(aliases, cli->argv[1]) != NULL) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Alias %s already exists", cli->argv[1]);
    }
    if (remote_set_alias(cli, cli->argv[1], value, err) != STATUS_OK) {
        return (int)err->code;
    }
    return remote_set_alias(cli, cli->argv[0], NULL, err);
}

int run_alias_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"ALIAS", "TARGET"};
    const json_t *aliases = remote_aliases(cli);
    struct table table;
    const char *name;
    json_t *value;
    table_init(&table, headers, 2);
    json_object_foreach((json_t *)(uintptr_t)aliases, name, value) table_add(&table, name, json_string_value(value));
    json_t *none = json_object();
    const int status = cli_list_end(cli, &table, aliases != NULL ? aliases : none, err);
    json_decref(none);
    return status;
}
