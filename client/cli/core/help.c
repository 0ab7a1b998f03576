/* The output of --help. */
#include "client/cli/core/help.h"

#include "client/cli/core/command.h"
#include <stdlib.h>
#include <string.h>

enum { HELP_COLUMNS = 100, FLAG_HELP_COLUMN = 35, SUMMARY_COLUMN = 29 };

/* Prints words from `column` on, and continues at `indent` when a line is full. A newline starts a new paragraph. */
static void print_wrapped(const char *text, int column, int indent, FILE *out)
{
    for (bool first = true; *text != '\0'; first = false) {
        const int len = (int)strcspn(text, " \n");
        if (!first && text[-1] == '\n') {
            fprintf(out, "\n\n%*s", indent, "");
            column = indent;
        } else if (!first && column + 1 + len > HELP_COLUMNS) {
            fprintf(out, "\n%*s", indent, "");
            column = indent;
        } else if (!first) {
            column += fprintf(out, " ");
        }
        column += fprintf(out, "%.*s", len, text);
        text += len + (text[len] != '\0');
    }
    fputc('\n', out);
}

const char *flag_help(const struct flag *flag, const char *path)
{
    for (size_t i = 0; i < flag_meaning_count; i++) {
        if (str_eq(flag_meanings[i].id, flag->id) && command_list_has(flag_meanings[i].paths, path)) {
            return flag_meanings[i].help;
        }
    }
    return flag->help;
}

static void print_flags(const char *path, const char *ids, FILE *out)
{
    for (size_t i = 0; i < flag_table_count; i++) {
        const struct flag *flag = &flag_table[i];
        if (!flag_in_list(flag, ids)) {
            continue;
        }
        int column = flag->letter != '\0' ? fprintf(out, "  -%c, ", flag->letter) : fprintf(out, "      ");
        column += fprintf(out, "--%s %s", flag->name, flag->value != NULL ? flag->value : "");
        column += fprintf(out, "%*s", column < FLAG_HELP_COLUMN ? FLAG_HELP_COLUMN - column : 1, "");
        print_wrapped(flag_help(flag, path), column, FLAG_HELP_COLUMN, out);
    }
}

static void print_summary(const char *word, const struct command *command, FILE *out)
{
    const int column = fprintf(out, "  %-*s ", SUMMARY_COLUMN - 3, word);
    print_wrapped(command->summary, column, SUMMARY_COLUMN, out);
}

static void print_section(const struct help_group *section, FILE *out)
{
    fprintf(out, "\n%s:\n", section->heading);
    for (const char *word = section->words; *word != '\0';) {
        const int length = (int)strcspn(word, ",");
        char *path = xasprintf("%s%s%.*s", section->parent, *section->parent != '\0' ? " " : "", length, word);
        const struct command *command = command_find(path);
        if (command != NULL) {
            print_summary(command_word_below(command, section->parent), command, out);
        }
        free(path);
        word += length + (word[length] == ',');
    }
}

static bool is_in_section(const char *group, const char *word)
{
    for (size_t i = 0; i < help_group_count; i++) {
        if (str_eq(help_groups[i].parent, group) && command_list_has(help_groups[i].words, word)) {
            return true;
        }
    }
    return false;
}

static void print_subcommands(const char *group, FILE *out)
{
    const char *heading = "\nCommands:\n";
    for (size_t i = 0; i < help_group_count; i++) {
        if (str_eq(help_groups[i].parent, group)) {
            print_section(&help_groups[i], out);
            heading = "\nOther commands:\n";
        }
    }
    for (size_t i = 0; i < command_count; i++) {
        const char *word = command_word_below(&command_table[i], group);
        if (word != NULL && !is_in_section(group, word)) {
            fputs(heading, out);
            heading = "";
            print_summary(word, &command_table[i], out);
        }
    }
}

static void print_introduction(const char *summary, const char *description, FILE *out)
{
    fprintf(out, "%s\n\n", summary);
    if (description != NULL) {
        print_wrapped(description, 0, 0, out);
        fputc('\n', out);
    }
}

/* lxd has the commands of `admin` at the top. */
static const char *typed_words(const struct cli *cli, const char *path)
{
    if (cli->daemon_grammar && str_prefix(path, "admin ")) {
        return path + strlen("admin ");
    }
    return str_eq(path, "__daemon") ? "" : path;
}

void command_usage(const struct cli *cli, const struct command *command, FILE *out)
{
    fprintf(out, "Usage:\n  %s %s %s%s[flags]\n", cli->program, typed_words(cli, command->path), command->args,
            *command->args != '\0' ? " " : "");
}

static void print_command_details(const struct command *command, FILE *out)
{
    if (*command->aliases != '\0') {
        fprintf(out, "\nAliases: %s\n", command->aliases);
    }
    if (command->examples != NULL) {
        fprintf(out, "\nExamples:\n");
        for (const char *line = command->examples; *line != '\0';) {
            const int len = (int)strcspn(line, "\n");
            fprintf(out, "  %.*s\n", len, line);
            line += len + (line[len] != '\0');
        }
    }
    if (*command->flags != '\0') {
        fprintf(out, "\nFlags:\n");
        print_flags(command->path, command->flags, out);
    }
}

void command_help(const struct cli *cli, const char *path, FILE *out)
{
    const char *words = typed_words(cli, path);
    const struct command *command = *words != '\0' ? command_find(path) : NULL;
    if (command != NULL) {
        print_introduction(command->summary, command->description, out);
    } else if (!cli->daemon_grammar) {
        print_introduction(HELP_PROGRAM_SUMMARY, HELP_PROGRAM_DESCRIPTION, out);
    }
    if (command != NULL && command->run != NULL) {
        command_usage(cli, command, out);
        print_command_details(command, out);
        print_subcommands(path, out);
    } else {
        const bool daemon = cli->daemon_grammar && command == NULL;
        fprintf(out, "Usage:\n  %s%s%s <command> [flags]\n", cli->program, command != NULL ? " " : "", words);
        print_subcommands(daemon ? "admin" : path, out);
        if (daemon) {
            fprintf(out, "\nWithout a command, the daemon runs. It takes these flags:\n");
            print_flags("", command_find("__daemon")->flags, out);
        }
    }
    fprintf(out, "\nGlobal flags:\n");
    print_flags("", COMMAND_GLOBAL_FLAGS, out);
}
