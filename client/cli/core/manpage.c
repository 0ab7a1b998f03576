/* covey manpage: one page in the man(7) format for the program, and one for each command and group. */
#include "client/cli/core/command.h"
#include "client/cli/core/help.h"

#include "covey/version.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>

static const struct command program = {
    .path = "",
    .aliases = "",
    .flags = COMMAND_GLOBAL_FLAGS,
    .summary = HELP_PROGRAM_SUMMARY,
    .description = HELP_PROGRAM_DESCRIPTION,
};

static const char program_sections[] =
    ".SH ENVIRONMENT\n"
    ".TP\n.B COVEY_DIR\nState directory of the local daemon. The default is /var/lib/covey.\n"
    ".TP\n.B COVEY_CONF\nDirectory of the client's remotes, aliases and certificate. "
    "The default is \\(ti/.config/covey.\n"
    ".SH EXIT STATUS\n"
    "0 on success, 1 on any error, and 128+N after signal N.\n"
    ".B covey exec\nexits with the exit code of its command.\n";

/* Appends text with roff's special characters escaped. `newline` replaces each line break. */
static void add_escaped(struct buf *out, const char *text, const char *newline)
{
    for (; *text != '\0'; text++) {
        if (*text == '.' && out->data[out->len - 1] == '\n') {
            buf_puts(out, "\\&"); /* the line would be a request otherwise */
        }
        const char *escape = *text == '\n'   ? newline
                             : *text == '\\' ? "\\e"
                             : *text == '-'  ? "\\-"
                             : *text == '\'' ? "\\(aq"
                                             : NULL;
        buf_add(out, escape != NULL ? escape : text, escape != NULL ? strlen(escape) : 1);
    }
}

/* Appends the three parts and a line break. Only `text` is escaped. */
static void add_line(struct buf *out, const char *before, const char *text, const char *after)
{
    buf_puts(out, before);
    add_escaped(out, text, "\n.PP\n");
    buf_printf(out, "%s\n", after);
}

/* Returns "covey-cluster-list" for the first `len` bytes of the path "cluster list". The caller frees it. */
static char *page_name(const char *path, size_t len)
{
    char *name = xasprintf("covey%s%.*s", len > 0 ? " " : "", (int)len, path);
    for (char *space; (space = strchr(name, ' ')) != NULL;) {
        *space = '-';
    }
    return name;
}

static void add_reference(struct buf *out, const char *path, size_t len, const char *after)
{
    char *name = page_name(path, len);
    add_line(out, ".BR ", name, after);
    free(name);
}

static void add_options(struct buf *out, const struct command *command)
{
    buf_puts(out, ".SH OPTIONS\n");
    for (size_t i = 0; i < flag_table_count; i++) {
        const struct flag *flag = &flag_table[i];
        if (!flag_in_list(flag, command->flags)) {
            continue;
        }
        buf_puts(out, ".TP\n\\fB");
        if (flag->letter != '\0') {
            buf_printf(out, "\\-%c\\fR, \\fB", flag->letter);
        }
        buf_puts(out, "\\-\\-");
        add_escaped(out, flag->name, "");
        add_line(out, flag->value != NULL ? " \\fI" : "", flag->value != NULL ? flag->value : "", "\\fR");
        add_line(out, "", flag_help(flag, command->path), "");
    }
    if (command != &program) {
        buf_printf(out, "%sThe global options are described in\n.BR covey (1).\n",
                   *command->flags != '\0' ? ".PP\n" : "");
    }
}

static void add_subcommands(struct buf *out, const char *group)
{
    const char *heading = ".SH COMMANDS\n";
    for (size_t i = 0; i < command_count; i++) {
        const struct command *command = &command_table[i];
        if (command_word_below(command, group) != NULL) {
            buf_printf(out, "%s.TP\n", heading);
            heading = "";
            add_reference(out, command->path, strlen(command->path), " (1)");
            add_line(out, "", command->summary, "");
        }
    }
}

static void render_page(struct buf *out, const struct command *command, const char *name)
{
    add_line(out, ".TH ", name, " 1 \"\" \"covey " COVEY_VERSION "\" \"covey manual\"\n.nh\n.ad l\n.SH NAME");
    add_escaped(out, name, "");
    add_line(out, " \\- ", command->summary, "\n.SH SYNOPSIS");
    add_line(out, command != &program ? ".B covey " : ".B covey", command->path, "");
    const char *args = command->run != NULL ? command->args : "<command>";
    add_line(out, "", args, *args != '\0' ? " [flags]" : "[flags]");
    add_line(out, ".SH DESCRIPTION\n", command->summary, ".");
    if (command->description != NULL) {
        add_line(out, ".PP\n", command->description, "");
    }
    if (*command->aliases != '\0') {
        add_line(out, ".PP\nAliases: ", command->aliases, "");
    }
    add_subcommands(out, command->path);
    add_options(out, command);
    if (command->examples != NULL) {
        buf_puts(out, ".SH EXAMPLES\n.EX\n");
        add_escaped(out, command->examples, "\n");
        buf_puts(out, "\n.EE\n");
    }
    if (command == &program) {
        buf_puts(out, program_sections);
        return;
    }
    const char *space = strrchr(command->path, ' ');
    buf_puts(out, ".SH SEE ALSO\n");
    add_reference(out, command->path, space != NULL ? (size_t)(space - command->path) : 0, " (1)");
}

static int write_page(const char *directory, const struct command *command, struct error *err)
{
    struct buf page = {0};
    char *name = page_name(command->path, strlen(command->path));
    char *path = xasprintf("%s/%s.1", directory, name);
    render_page(&page, command, name);
    FILE *file = fopen(path, "we");
    const bool written = file != NULL && fwrite(page.data, 1, page.len, file) == page.len;
    const bool closed = file != NULL && fclose(file) == 0;
    const int status = written && closed ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
    buf_free(&page);
    free(path);
    free(name);
    return status;
}

int run_manpage(struct cli *cli, struct error *err)
{
    if (dir_make(cli->argv[0], 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < command_count; i++) {
        const bool hidden = str_prefix(command_table[i].path, "__");
        if (!hidden && write_page(cli->argv[0], &command_table[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return write_page(cli->argv[0], &program, err);
}
