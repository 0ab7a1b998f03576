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

static void print_flags(const char *ids, FILE *out)
{
    for (size_t i = 0; i < flag_table_count; i++) {
        const struct flag *flag = &flag_table[i];
        if (!flag_in_list(flag, ids)) {
            continue;
        }
        int column = flag->letter != '\0' ? fprintf(out, "  -%c, ", flag->letter) : fprintf(out, "      ");
        column += fprintf(out, "--%s %s", flag->name, flag->value != NULL ? flag->value : "");
        column += fprintf(out, "%*s", column < FLAG_HELP_COLUMN ? FLAG_HELP_COLUMN - column : 1, "");
        print_wrapped(flag->help, column, FLAG_HELP_COLUMN, out);
    }
}

static void print_subcommands(const char *group, FILE *out)
{
    fprintf(out, "Commands:\n");
    for (size_t i = 0; i < command_count; i++) {
        const char *word = command_word_below(&command_table[i], group);
        if (word != NULL) {
            const int column = fprintf(out, "  %-*s ", SUMMARY_COLUMN - 3, word);
            print_wrapped(command_table[i].summary, column, SUMMARY_COLUMN, out);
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

static void print_command_usage(const char *program, const char *words, const struct command *command, FILE *out)
{
    fprintf(out, "Usage:\n  %s %s %s%s[flags]\n", program, words, command->args, *command->args != '\0' ? " " : "");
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
        print_flags(command->flags, out);
    }
}

void command_help(const struct cli *cli, const char *path, FILE *out)
{
    const char *words = str_eq(path, "__daemon") ? "" : path;
    if (cli->daemon_grammar && str_prefix(path, "admin ")) { /* lxd has these commands at the top */
        words += strlen("admin ");
    }
    const struct command *command = *words != '\0' ? command_find(path) : NULL;
    if (command != NULL) {
        print_introduction(command->summary, command->description, out);
    } else if (!cli->daemon_grammar) {
        print_introduction(HELP_PROGRAM_SUMMARY, HELP_PROGRAM_DESCRIPTION, out);
    }
    if (command != NULL && command->run != NULL) {
        print_command_usage(cli->program, words, command, out);
    } else {
        const bool daemon = cli->daemon_grammar && command == NULL;
        fprintf(out, "Usage:\n  %s%s%s <command> [flags]\n\n", cli->program, command != NULL ? " " : "", words);
        print_subcommands(daemon ? "admin" : path, out);
        if (daemon) {
            fprintf(out, "\nWithout a command, the daemon runs. It takes these flags:\n");
            print_flags(command_find("__daemon")->flags, out);
        }
    }
    fprintf(out, "\nGlobal flags:\n");
    print_flags(COMMAND_GLOBAL_FLAGS, out);
}
