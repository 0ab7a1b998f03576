/* Questions to the user, on a terminal or on standard input. Main thread. */
#include "client/cli/core/questions.h"
#include "client/cli/core/signals.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <termios.h>
#include <unistd.h>

bool cli_stdin_is_terminal(const struct cli *cli)
{
    return isatty(fileno(cli->in));
}

/* Returns false at the end of the input. */
static bool read_line(struct cli *cli, char **line)
{
    size_t size = 0;
    *line = NULL;
    ssize_t len = getline(line, &size, cli->in);
    if (len < 0) {
        free(*line);
        *line = NULL;
        return false;
    }
    while (len && ((*line)[len - 1] == '\n' || (*line)[len - 1] == '\r' || (*line)[len - 1] == ' '))
        (*line)[--len] = 0;
    return true;
}

void cli_ask_again(const char *why)
{
    if (why) {
        fprintf(stderr, "Invalid input: %s\n\n", why);
    } else {
        fprintf(stderr, "Invalid input, try again.\n\n");
    }
}

int cli_no_answer(struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "no valid answer");
}

int cli_ask(struct cli *cli, const char *question, const char *default_answer, char **answer, struct error *err)
{
    printf("%s", question);
    fflush(stdout);
    if (!read_line(cli, answer)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "EOF");
    }
    if (!**answer && default_answer) {
        free(*answer);
        *answer = xstrdup(default_answer);
    }
    return STATUS_OK;
}

int cli_ask_bool(struct cli *cli, const char *question, const char *default_answer, bool *value, struct error *err)
{
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        char *answer;
        int status = cli_ask(cli, question, default_answer, &answer, err);
        if (status)
            return status;
        bool yes = strcasecmp(answer, "yes") == 0 || strcasecmp(answer, "y") == 0;
        bool no = strcasecmp(answer, "no") == 0 || strcasecmp(answer, "n") == 0;
        free(answer);
        *value = yes;
        if (yes || no)
            return STATUS_OK;
        cli_ask_again(NULL);
    }
    return cli_no_answer(err);
}

bool cli_show_plan_if(struct cli *cli, bool asks)
{
    const bool was_quiet = cli->quiet;
    cli->quiet = was_quiet && !asks;
    return was_quiet;
}

int cli_confirm(struct cli *cli, struct error *err)
{
    bool agreed = false;
    if (cli_ask_bool(cli, "Continue? (yes/no) [default=no]: ", "no", &agreed, err) != STATUS_OK) {
        printf("\n");
        return error_set(err, STATUS_CANCELLED, "The question was not answered, and nothing was changed; see --yes");
    }
    return agreed ? STATUS_OK : error_set(err, STATUS_CANCELLED, "Cancelled; nothing was changed");
}

int cli_ask_password(struct cli *cli, const char *question, char **answer, struct error *err)
{
    struct termios before, quiet;
    int fd = fileno(cli->in);
    bool terminal = isatty(fd) && tcgetattr(fd, &before) == 0;
    if (terminal) {
        quiet = before;
        quiet.c_lflag &= ~(tcflag_t)ECHO;
        signals_save_terminal(fd, &before);
        tcsetattr(fd, TCSAFLUSH, &quiet);
    }
    int status = cli_ask(cli, question, NULL, answer, err);
    if (terminal) {
        tcsetattr(fd, TCSAFLUSH, &before);
        signals_save_terminal(-1, NULL);
        printf("\n");
    }
    return status;
}

int cli_ask_text(struct cli *cli, const char *question, const char *preset, char **answer, struct error *err)
{
    char *full = preset ? xasprintf("%s [default=%s]: ", question, preset) : xstrdup(question);
    int status = STATUS_OK;
    for (int tries = 0; !status; tries++) {
        status = tries < CLI_QUESTION_TRIES_MAX ? cli_ask(cli, full, preset, answer, err) : cli_no_answer(err);
        if (!status && *answer && **answer)
            break;
        if (!status) {
            free(*answer);
            *answer = NULL;
            cli_ask_again(NULL);
        }
    }
    free(full); // NOLINT(clang-analyzer-unix.Malloc): the caller owns the answer
    return status;
}
