/* What a user gives to the CLI: the arguments of its commands, aliases, list filters and answers to questions. The
 * first byte selects the parser. Each line of the first section is one word, and the section "stdin" is the standard
 * input. Commands run against a fake server; the functions that would reach the host or the network fail. */
#include "client/cli/admin/form/form.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instances/file_mount.h"
#include "client/cli/core/call.h"
#include "client/cli/core/command.h"
#include "client/cli/core/complete.h"
#include "client/cli/core/filter.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/rest.h"
#include "fake_host.h"
#include "server/helpers/download/download.h"
#include "server/lib/yaml/yaml_json.h"
#include "server/model/syntax.h"

#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <poll.h>
#include <pwd.h>
#include <spawn.h>
#include <stdcountof.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { WORDS_MAX = 64, CALLS_MAX = 32 };

/* Every response has those of these fields that its type knows. */
static const char object_text[] =
    "{name: c1, id: '1', status: Running, status_code: 200, profiles: [default], fingerprint: abcd,"
    " config: {user.a: b, core.https_address: '192.0.2.1:8443'}, expanded_config: {user.a: b},"
    " devices: {eth0: {type: nic, network: br0}}, expanded_devices: {root: {type: disk, path: /}},"
    " state: {network: {eth0: {addresses: [{address: 192.0.2.9}, {address: 'fd00::9'}]}}},"
    " properties: {os: Debian}, aliases: [{name: debian/12}], api_extensions: [network],"
    " environment: {storage_supported_drivers: [{Name: dir}, {Name: btrfs}]}}";

static json_t *object;
static FILE *discarded;
static int calls_left;

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    log_init("fuzz", LOG_LEVEL_ERROR);
    registry_init();
    setenv("COVEY_CONF", "/dev/null", 1);
    object = yaml_parse(object_text, strlen(object_text), false, ERROR_IGNORED);
    discarded = fopen("/dev/null", "we");
    must(object != NULL && discarded != NULL);
    return 0;
}

/* ---- the host ---- */

/* Defines a function that fails while a parser runs. The fuzzing engine may use the real one. */
#define REFUSE(type, name, parameters, arguments, result)                                                              \
    typeof(name) __real_##name, __wrap_##name;                                                                         \
    type __wrap_##name parameters                                                                                      \
    {                                                                                                                  \
        if (!fake_host_is_active()) {                                                                                  \
            return __real_##name arguments;                                                                            \
        }                                                                                                              \
        errno = EPERM;                                                                                                 \
        return result;                                                                                                 \
    }
#define REFUSED error_set(err, STATUS_PERMISSION_DENIED, "refused")

// clang-format off
REFUSE(int, socket, (int domain, int type, int protocol), (domain, type, protocol), -1)
REFUSE(int, getaddrinfo, (const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **out),
       (host, port, hints, out), EAI_NONAME)
REFUSE(int, getifaddrs, (struct ifaddrs **out), (out), -1)
REFUSE(unsigned, if_nametoindex, (const char *name), (name), 0)
REFUSE(struct passwd *, getpwuid, (uid_t uid), (uid), NULL)
REFUSE(int, stat, (const char *path, struct stat *out), (path, out), -1)
REFUSE(int, statvfs, (const char *path, struct statvfs *out), (path, out), -1)
REFUSE(int, mkostemp, (char *path, int flags), (path, flags), -1)
REFUSE(int, mkstemps, (char *path, int suffix_len), (path, suffix_len), -1)
REFUSE(char *, mkdtemp, (char *path), (path), NULL)
REFUSE(int, mkdirat, (int directory, const char *path, mode_t mode), (directory, path, mode), -1)
REFUSE(int, unlink, (const char *path), (path), -1)
REFUSE(int, unlinkat, (int directory, const char *path, int flags), (directory, path, flags), -1)
REFUSE(int, rename, (const char *from, const char *to), (from, to), -1)
REFUSE(int, renameat, (int from_directory, const char *from, int to_directory, const char *to),
       (from_directory, from, to_directory, to), -1)
REFUSE(int, symlinkat, (const char *target, int directory, const char *path), (target, directory, path), -1)
REFUSE(FTS *, fts_open, (char *const *paths, int flags, int (*order)(const FTSENT **, const FTSENT **)),
       (paths, flags, order), NULL)
REFUSE(int, posix_spawnp, (pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
                           const posix_spawnattr_t *attributes, char *const argv[], char *const envp[]),
       (pid, file, actions, attributes, argv, envp), EPERM)
REFUSE(int, isatty, (int fd), (fd), 0)
REFUSE(int, poll, (struct pollfd *fds, nfds_t count, int ms), (fds, count, ms), 0)
REFUSE(int, usleep, (useconds_t duration_us), (duration_us), -1)
REFUSE(int, dir_make, (const char *path, mode_t mode, struct error *err), (path, mode, err), STATUS_OK)
REFUSE(int, file_write_atomic, (const char *path, const void *data, size_t len, mode_t mode, struct error *err),
       (path, data, len, mode, err), STATUS_OK)
REFUSE(int, identity_load_or_create,
       (const char *cert, const char *key, const char *name, struct identity *out, struct error *err),
       (cert, key, name, out, err), REFUSED)
REFUSE(int, identity_load, (const char *cert, const char *key, struct identity *out, struct error *err),
       (cert, key, out, err), REFUSED)
REFUSE(int, client_server_certificate,
       (const char *address, int64_t ms, char **pem, char fingerprint[FINGERPRINT_SIZE], struct error *err),
       (address, ms, pem, fingerprint, err), (*pem = NULL, REFUSED))
REFUSE(int, web_init, (const json_t *request, struct error *err), (request, err), REFUSED)
REFUSE(struct rest *, rest_open, (struct cli *cli, const char *remote, struct error *err), (cli, remote, err),
       (REFUSED, NULL))
REFUSE(struct rpc_call *, rpc_open, (struct rpc_channel *channel, const char *service, const char *name,
                                     const ProtobufCMessage *request, const struct rpc_options *options,
                                     struct error *err),
       (channel, service, name, request, options, err), (REFUSED, NULL))
// clang-format on

/* Commands call it for the drafts of downloads, and for the directories that `file pull` has created. */
typeof(openat) __real_openat, __wrap_openat;
int __wrap_openat(int directory, const char *path, int flags, ...)
{
    if (fake_host_is_active()) {
        return fake_host_open_input();
    }
    va_list arguments;
    va_start(arguments, flags);
    const mode_t mode = (flags & O_CREAT) != 0 ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return __real_openat(directory, path, flags, mode);
}

/* ---- the server ---- */

typeof(rpc_init) __wrap_rpc_init;
void __wrap_rpc_init(void)
{
}

typeof(client_connect_local) __wrap_client_connect_local;
int __wrap_client_connect_local(const char *dir, struct covey_client **client, struct error *err)
{
    *client = xcalloc(1, sizeof **client);
    (*client)->name = xstrdup("/socket");
    return STATUS_OK;
}

/* That client has no channel. */
typeof(rpc_channel_ref) __wrap_rpc_channel_ref;
struct rpc_channel *__wrap_rpc_channel_ref(struct rpc_channel *channel)
{
    return channel;
}

/* Returns those members of `object` that fit the type. With `lists`, each other list of messages gets one such object.
 * The section "url" is an object's only user. */
static json_t *fields_of(const ProtobufCMessageDescriptor *type, bool lists, struct arena *arena)
{
    json_t *fields = json_object();
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &type->fields[i];
        json_t *value = json_incref(json_object_get(object, field->name));
        if (str_eq(field->name, "used_by")) {
            value = json_pack("[s]", fake_host_section("url"));
        } else if (value == NULL && lists && field->label == PROTOBUF_C_LABEL_REPEATED &&
                   field->type == PROTOBUF_C_TYPE_MESSAGE) {
            value = json_pack("[o]", fields_of(field->descriptor, false, arena));
        }
        json_t *one = json_pack("{s:o}", field->name, value);
        if (one != NULL && codec_from_json(type, one, arena, ERROR_IGNORED) != NULL) {
            json_object_update(fields, one);
        }
        json_decref(one);
    }
    return fields;
}

/* A session would need a terminal, and is refused. The section "error" is the text of an error for every call. */
typeof(rpc_unary) __wrap_rpc_unary;
int __wrap_rpc_unary(struct rpc_channel *channel, const char *service, const char *name,
                     const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                     const struct rpc_options *options, struct error *err)
{
    const char *failure = fake_host_section("error");
    if (!str_empty(failure)) {
        return error_set(err, STATUS_NOT_FOUND, "%s", failure);
    }
    if (calls_left-- <= 0 || str_eq(name, "ExecInstance") || str_eq(name, "ConsoleInstance")) {
        return REFUSED;
    }
    const ProtobufCMessageDescriptor *type = registry_method_by_name(service, name)->output;
    json_t *fields = fields_of(type, true, arena);
    *response = codec_from_json(type, fields, arena, err);
    json_decref(fields);
    return *response != NULL ? STATUS_OK : (int)err->code;
}

/* ---- the parsers ---- */

/* Returns the number of words. Like the program, it accepts only UTF-8. */
static int split_words(const struct fuzz_input *input, char *words[WORDS_MAX])
{
    int count = 0;
    char *rest = utf8_valid(input->text, strlen(input->text)) ? arena_strdup(input->arena, input->text) : NULL;
    while (rest != NULL && count < WORDS_MAX) {
        words[count++] = strsep(&rest, "\n");
    }
    return count;
}

static struct cli begin_cli(void)
{
    struct cli cli = {.program = "covey"};
    if (fake_host_section("/dev/null/config.yml") == NULL) {
        cli.remotes = json_pack("{s:{s:{s:s}}}", "remotes", "r", "addr", "192.0.2.1:8443");
    }
    return cli;
}

/* The other commands of an administrator work on the host itself, and take only numbers, names and addresses. */
static bool may_run(const struct command *command)
{
    const char *path = command->path;
    if (str_prefix(path, "admin ")) {
        return str_eq(path, "admin init") || str_eq(path, "admin sql") || str_eq(path, "admin migrate-from");
    }
    return !str_eq(path, "__daemon") && !str_eq(path, "manpage") && !str_eq(path, "cluster form");
}

static int run_quietly(struct cli *cli, struct arena *arena, struct error *err)
{
    const char *typed = fake_host_section("stdin");
    char *text = arena_strdup(arena, typed != NULL ? typed : "");
    FILE *const in = stdin, *const out = stdout, *const errors = stderr;
    stdin = cli->in = fmemopen(text, strlen(text), "r");
    stdout = stderr = discarded;
    calls_left = CALLS_MAX;
    const int status = cli->command->run(cli, err);
    fclose(cli->in);
    stdin = in;
    stdout = out;
    stderr = errors;
    return status;
}

static void fuzz_command(const struct fuzz_input *input)
{
    char *words[WORDS_MAX];
    const int count = split_words(input, words);
    struct cli cli = begin_cli();
    struct error err = ERROR_INIT;
    const char *where = NULL;
    if (command_parse(&cli, count, words, &where, &err) == STATUS_OK && cli.command != NULL &&
        cli.command->run != NULL && !cli_switch(&cli, "help") && !cli_switch(&cli, "version") && may_run(cli.command) &&
        run_quietly(&cli, input->arena, &err) != STATUS_OK) {
        must_tell(err);
    }
    cli_close(&cli);
}

/* The aliases are those of the section "config.yml". */
static void fuzz_alias(const struct fuzz_input *input)
{
    char *words[WORDS_MAX], **expanded = words;
    const int typed = split_words(input, words);
    int count = typed;
    struct cli cli = begin_cli();
    struct error err = ERROR_INIT;
    if (alias_expand(&cli, &count, &expanded, &err) != STATUS_OK) {
        must_tell(err);
    }
    must(expanded != words || count == typed);
    for (int i = 0; expanded != words && i < count; i++) {
        const uintptr_t offset = (uintptr_t)expanded[i] - (uintptr_t)words[0];
        if (offset > strlen(input->text)) { /* not a word of the input */
            free(expanded[i]);
        }
    }
    if (expanded != words) {
        free((void *)expanded);
    }
    cli_close(&cli);
}

/* Filters match together if each matches alone. */
static void fuzz_filters(const struct fuzz_input *input)
{
    char *words[WORDS_MAX];
    const int count = split_words(input, words);
    bool instance = true, image = true;
    for (int i = 0; i < count; i++) {
        instance = filters_match_instance(object, words + i, 1) && instance;
        image = filters_match_image(object, words + i, 1) && image;
    }
    must(instance == filters_match_instance(object, words, count));
    must(image == filters_match_image(object, words, count));
    must(!filters_need_state(words, count) || strcasestr(input->text, "ipv") != NULL);
}

/* Values of the commands that do not run, or that stop before they read them, and times in responses. */
static void fuzz_values(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    union ip_address ip, again;
    char shown[CLI_SHORT_TIME_SIZE];
    if (ip_resolve(input->text, 8443, &ip, &err) == STATUS_OK) {
        must(ip_parse(ip_text(&ip, 8443, input->arena), 1, &again) && again.any.sa_family == ip.any.sa_family);
    } else {
        must_tell(err);
    }
    form_parse_member_address(input->text, &ip, ERROR_IGNORED);
    must(member_name_check(input->text, ERROR_IGNORED) != STATUS_OK || strpbrk(input->text, "/ ") == NULL);
    struct flag_value listen = {flag_find("listen"), input->text};
    must(sftp_listen(&(struct cli){.flags = &listen, .flag_count = 1}, NULL, ERROR_IGNORED) != STATUS_OK);
    cli_short_time(input->text, shown);
    cli_local_time(input->text, shown);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    /* seeds.py has the same order. */
    static fuzz_parser *const parsers[] = {fuzz_command, fuzz_alias, fuzz_filters, fuzz_values};
    return fake_host_run(parsers, countof(parsers), data, len);
}
