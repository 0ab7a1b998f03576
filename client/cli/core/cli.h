/* The state of one run of the command line: the chosen command, its arguments and flags, and the open connections. Only
 * the main thread uses it, unless a file says otherwise. A command function returns a status and sets `err`. main
 * prints the error as "Error: <text>" and exits with 1, as lxc does, also for wrong usage. After a success it exits
 * with cli->exit_code. */
#ifndef COVEY_CLI_CORE_CLI_H
#define COVEY_CLI_CORE_CLI_H

#include "client/lib/client.h"

#include <stdio.h>

enum {
    CLI_FLAGS_MAX = 512,           /* flags on one command line */
    CLI_REMOTES_MAX = 64,          /* remotes that one command uses */
    CLI_INPUT_BYTES_MAX = 4 << 20, /* standard input and edited files */
};

struct cli;
struct noun; /* a resource type; only commands know its fields */
typedef int (*command_run)(struct cli *cli, struct error *err);

struct flag {
    const char *id; /* the name in the command table; differs from `name` where two flags share a name */
    const char *name;
    char letter;       /* the short form, or 0 */
    const char *value; /* the name of its value, or NULL for a switch */
    const char *help;
};

struct command {
    const char *path;       /* "cluster list-tokens" */
    const char *aliases;    /* other spellings of the last word, separated by commas */
    const char *args;       /* for the usage line; completion recognizes <instance>, <member>, <image> and so on */
    int args_min, args_max; /* -1 means any number */
    const char *flags;      /* flag IDs, separated by commas, without the global flags */
    const char *summary;
    command_run run;         /* NULL for a group of commands */
    const struct noun *noun; /* the resource type, for functions that serve several types */
    const char *description; /* paragraphs, separated by newlines; may be NULL */
    const char *examples;    /* shell commands and # comments, one per line; may be NULL */
};

struct flag_value {
    const struct flag *flag;
    const char *value; /* "true" for a switch */
};

struct cli_connection {
    char *remote;
    struct covey_client *client;
};

struct cli {
    const char *program; /* the name under which the program was called */
    bool daemon_grammar; /* that name is lxd or incusd */
    const struct command *command;
    char **argv; /* positional arguments */
    int argc;
    struct flag_value *flags;
    size_t flag_count;
    struct cli_connection connections[CLI_REMOTES_MAX];
    size_t connection_count;
    json_t *remotes;    /* the client's configuration, loaded on demand */
    const char *pool;   /* the pool of the volume that the command names, or NULL */
    const char *volume; /* the volume of the snapshot that the command names, or NULL */
    const char *type;   /* the type of the volume; NULL means custom */
    /* The object that contains the one which the command names, such as a forward's network, and the field of requests
     * that names it. Otherwise NULL. */
    const char *parent, *parent_field;
    /* Overrides the project for calls to one server, unless `client` is NULL. */
    struct {
        const struct covey_client *client;
        const char *name;
    } other_project;
    bool quiet;
    int exit_code;
    FILE *in;
};

/* Returns the last value of a flag, or NULL if it was not given. */
const char *cli_flag(const struct cli *cli, const char *id);
bool cli_switch(const struct cli *cli, const char *id);
/* Stores every value of a repeated flag, in order, and returns their number. */
size_t cli_flag_list(const struct cli *cli, const char *id, const char **values, size_t max);
/* Whether the program was called as lxc or incus. It then follows those clients where covey's default differs. */
bool cli_is_stock(const struct cli *cli);
/* Prints to standard output, except with --quiet. */
void cli_say(const struct cli *cli, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

#endif
