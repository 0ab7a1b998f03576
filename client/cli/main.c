/* covey: the command line. The name it is called by decides the grammar: lxd and incusd the daemon's administration, lxc, incus and covey the
 * client's. Exit codes: 0 done, 1 any error (wrong usage too, as with lxc), exec: the command's own. */
#include "client/cli/admin/commands.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/command.h"
#include "client/cli/core/habits.h"
#include "client/cli/core/help.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/signals.h"
#include "client/cli/core/terminal.h"
#include "client/lib/warnings.h"
#include "proto/core/hint.h"
#include <locale.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void print_error(const struct error *err) { fprintf(stderr, "Error: %s\n", *err->text ? err->text : status_name(err->code)); }

static bool is_about_arguments(const struct error *err) { return err->cause == CAUSE_TOO_FEW_ARGUMENTS || err->cause == CAUSE_TOO_MANY_ARGUMENTS; }

/* Adds advice if a word of the command line means something else in another program. */
static void hint_habit(const char *where, int argc, char *const *argv, struct error *err)
{
    const char *advice = habit_misread_advice(where, argc, argv);
    if (advice)
        error_hint(err, "%s", advice);
}

/* Wrong usage: the error, and where help is. */
static int usage_error(const struct cli *cli, const char *where, const struct error *err)
{
    print_error(err);
    if (is_about_arguments(err) && cli->command && *where)
        command_usage(cli, cli->command, stderr);
    if (cli->daemon_grammar && str_prefix(where, "admin "))
        where += 6;
    fprintf(stderr, "See \"%s%s%s --help\"\n", cli->program, *where ? " " : "", where);
    return 1;
}

static void print_warnings(void)
{
    struct warning_texts warnings = client_warnings_take();
    for (size_t i = 0; i < warnings.count; i++)
        line_fprintf(stderr, "Warning: %s\n", warnings.items[i]);
    warning_texts_clear(&warnings);
}

static int run(struct cli *cli, int argc, char *const *argv)
{
    struct error err = ERROR_INIT;
    int status = STATUS_OK;
    if (cli->command->run != run_daemon) /* that one becomes the daemon, with signals as they came */
        status = signals_start(&err);
    if (!status)
        status = cli->command->run(cli, &err);
    if (!terminal_flush() && !status)
        status = error_set(&err, STATUS_INTERNAL, "cannot write to standard output");
    print_warnings();
    if (!status)
        return cli->exit_code;
    hint_habit(cli->command->path, argc, argv, &err);
    if (is_about_arguments(&err))
        return usage_error(cli, cli->command->path, &err);
    print_error(&err);
    return 1;
}

int main(int argc, char **argv)
{
    setlocale(LC_CTYPE, "");
    terminal_protect();
    signal(SIGPIPE, SIG_IGN);
    registry_init();
    if (str_empty(getenv("GRPC_VERBOSITY")))
        setenv("GRPC_VERBOSITY", "NONE", 1); /* gRPC's own messages mean nothing to a user */
    const char *slash = argc ? strrchr(argv[0], '/') : NULL;
    struct cli cli = {.program = argc ? slash ? slash + 1 : argv[0] : "covey", .in = stdin};
    cli.daemon_grammar = strcmp(cli.program, "lxd") == 0 || strcmp(cli.program, "incusd") == 0;
    struct error err = ERROR_INIT;
    const char *where;
    int code;
    for (int i = 1; i < argc; i++)
        if (!utf8_valid(argv[i], strlen(argv[i]))) {
            fprintf(stderr, "Error: argument %d is not UTF-8\n", i);
            return 1;
        }
    int words = argc > 0 ? argc - 1 : 0;
    char **typed = argv + (argc > 0);
    if (!cli.daemon_grammar && alias_expand(&cli, &words, &typed, &err)) {
        print_error(&err);
        code = 1;
    } else if (argc && command_parse(&cli, words, typed, &where, &err)) {
        if (is_about_arguments(&err))
            hint_habit(where, words, typed, &err);
        code = usage_error(&cli, where, &err);
    } else if (cli_switch(&cli, "version")) {
        printf("%s\n", cli_version(&cli));
        code = 0;
    } else if (cli_switch(&cli, "help") || !cli.command || !cli.command->run) {
        command_help(&cli, where, stdout);
        code = 0;
    } else {
        log_init("covey", cli_switch(&cli, "debug") ? LOG_LEVEL_DEBUG : cli_switch(&cli, "verbose") ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR);
        cli_choose_time_format(&cli);
        code = run(&cli, words, typed);
    }
    bool connected = cli.connection_count > 0;
    cli_close(&cli);
    if (connected)
        covey_end();
    return code;
}
