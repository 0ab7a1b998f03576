/* Calls with the common flags, waiting for operations, small input helpers. Main thread; the watcher of ^C is a thread of its own while
 * an operation is waited for. */
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/registry_remote.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/signals.h"
#include "client/cli/core/terminal.h"
#include "server/lib/yaml/yaml_json.h"
#include "covey/v1/image.pb-c.h"
#include "server/model/keys/spelling.h"
#include "proto/core/hint.h"
#include "proto/rpc/omitted.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <poll.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

extern char **environ;

/* An edited document means the same as through the gateway. */
static void add_omitted(const struct method *method, json_t *request)
{
    struct arena arena;
    size_t count = 0;
    arena_init(&arena);
    char **names = omitted_fields(method->input, request, &arena, &count);
    json_t *list = json_array();
    for (size_t i = 0; i < count; i++)
        json_array_append_new(list, json_string(names[i]));
    json_object_set_new(request, "omitted", list);
    arena_clear(&arena);
}

static void add_common(const struct cli *cli, const struct covey_client *client, const char *name, json_t *request)
{
    const struct method *method = client_method(name, ERROR_IGNORED);
    const char *project = cli_project(cli, client), *target = cli_flag(cli, "target");
    if (!method)
        return; /* the call will say so */
    if (codec_has_field(method->input, "omitted"))
        add_omitted(method, request);
    const bool all_projects = cli_switch(cli, "all-projects") && codec_has_field(method->input, "all_projects");
    if (*project && !all_projects && codec_has_field(method->input, "project"))
        json_object_set_new(request, "project", json_string(project));
    if (target && codec_has_field(method->input, "target"))
        json_object_set_new(request, "target", json_string(target));
    if (cli->pool != NULL && codec_has_field(method->input, "pool") && !codec_has_field(method->input, "from_pool")) {
        json_object_set_new(request, "pool", json_string(cli->pool));
    }
    if (cli->parent != NULL && codec_has_field(method->input, cli->parent_field))
        json_object_set_new(request, cli->parent_field, json_string(cli->parent));
    if (cli->volume != NULL && codec_has_field(method->input, "volume"))
        json_object_set_new(request, "volume", json_string(cli->volume));
    if (cli->pool != NULL && codec_has_field(method->input, "from_pool"))
        json_object_set_new(request, "from_pool", json_string(cli->pool));
    if (cli->pool != NULL && codec_has_field(method->input, "type"))
        json_object_set_new(request, "type", json_string(cli->type != NULL ? cli->type : "custom"));
    if (all_projects)
        json_object_set_new(request, "all-projects", json_true());
}

/* By the cause: a part of the names of the methods about such an object, and the field that names it in other requests. */
static const struct {
    const char *word, *field;
} missing_objects[] = {
    [CAUSE_NO_PROJECT] = {"Project", "project"},    [CAUSE_NO_INSTANCE] = {"Instance", "instance"},
    [CAUSE_NO_IMAGE] = {"Image", "image"},          [CAUSE_NO_PROFILE] = {"Profile", "profile"},
    [CAUSE_NO_NETWORK] = {"Network", "network"},    [CAUSE_NO_SNAPSHOT] = {"Snapshot", "snapshot"},
    [CAUSE_NO_MEMBER] = {"Member", "target"},       [CAUSE_NO_ZONE] = {"NetworkZone", "zone"},
    [CAUSE_NO_RECORD] = {"NetworkZoneRecord", ""},  [CAUSE_NO_ACL] = {"NetworkAcl", ""},
    [CAUSE_NO_PEER] = {"NetworkPeer", ""},          [CAUSE_NO_POOL] = {"StoragePool", ""},
    [CAUSE_NO_BACKUP] = {"InstanceBackup", ""},     [CAUSE_NO_CLUSTER_GROUP] = {"ClusterGroup", ""},
    [CAUSE_NO_CERTIFICATE] = {"Certificate", ""},   [CAUSE_NO_LOGIN] = {"Login", ""},
    [CAUSE_NO_OPERATION] = {"Operation", ""},       [CAUSE_NO_WARNING] = {"Warn", ""},
};

/* "Image not found" says which one, when it is what the method is about: `Image "busybx" not found`. */
static void name_missing(const struct cli *cli, const char *method, const json_t *request, struct error *err)
{
    static const char *const keys[] = {"old_name", "name", "fingerprint", "uuid", "id"};
    static const char end[] = " not found";
    if (err->cause >= sizeof(missing_objects) / sizeof(*missing_objects) || !missing_objects[err->cause].word)
        return;
    size_t len = strlen(err->text), kind = len > sizeof(end) ? len - sizeof(end) + 1 : 0;
    if (!kind || strcmp(err->text + kind, end) != 0 || err->text[kind - 1] == '"') /* no place for the name, or it is there */
        return;
    const char *slash = strchr(method, '/'), *name = json_text(request, missing_objects[err->cause].field);
    if (!*name && (!slash || !strstr(slash, missing_objects[err->cause].word)))
        return;
    for (size_t i = 0; i < sizeof(keys) / sizeof(*keys) && !*name; i++)
        name = json_text(request, keys[i]);
    const bool new = cli->command != NULL && (strcmp(cli->command->path, "launch") == 0 || strcmp(cli->command->path, "init") == 0);
    const bool image = err->cause == CAUSE_NO_IMAGE && !strstr(method, "ImageAlias");
    char *of_registry = image ? registry_remote_advise(cli, name) : NULL;
    const char *advice = of_registry ? of_registry : new && image ? "for an image of the public server, use images:<name>" : NULL;
    char *text = xasprintf("%.*s \"%s\"%s%s%s", (int)kind, err->text, name, end, advice ? "; " : "", advice ? advice : "");
    free(of_registry);
    if (*name)
        snprintf(err->text, sizeof(err->text), "%s", text);
    free(text);
}

int cli_call_etag(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response, char **etag,
                  struct error *err)
{
    if (!request)
        request = json_object();
    add_common(cli, client, method, request);
    int status = client_call_etag(client, method, json_incref(request), response, etag, err);
    if (status == STATUS_NOT_FOUND)
        name_missing(cli, method, request, err);
    if (status)
        terminal_quote_error(err);
    json_decref(request);
    return status;
}

int cli_call(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **response, struct error *err)
{
    return cli_call_etag(cli, client, method, request, response, NULL, err);
}

int cli_read_file(struct cli *cli, struct covey_client *client, const char *method, json_t *request, struct buf *out, struct error *err)
{
    struct covey_stream *stream;
    ProtobufCMessage *message;
    json_object_set_new(request, "project", json_string(cli_project(cli, client)));
    int status = client_stream_open(client, method, request, -1, &stream, err);
    if (status)
        return status;
    while (!(status = client_stream_receive(stream, &message, err))) {
        const Covey__V1__ExportImageResponse *part = (const Covey__V1__ExportImageResponse *)message;
        buf_add(out, part->data.len ? (const void *)part->data.data : "", part->data.len);
    }
    if (status == STATUS_OUT_OF_RANGE)
        status = client_stream_status(stream, err);
    covey_stream_free(stream);
    return status;
}

bool cli_is_stock(const struct cli *cli)
{
    return strcmp(cli->program, "lxc") == 0 || strcmp(cli->program, "incus") == 0;
}

int cli_clustered(struct cli *cli, struct covey_client *client, bool *clustered, struct error *err)
{
    json_t *server;
    int status = cli_call(cli, client, "Server/GetServer", NULL, &server, err);
    *clustered = !status && json_is_true(json_object_get(json_object_get(server, "environment"), "server_clustered"));
    json_decref(server);
    return status;
}

int cli_list_begin(struct cli *cli, struct covey_client **client, struct error *err)
{
    int status = cli_check_format(cli, err);
    return status ? status : cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, client, NULL, err);
}

int cli_list(struct cli *cli, const char *method, struct covey_client **client, json_t **reply, struct error *err)
{
    int status = cli_list_begin(cli, client, err);
    return status ? status : cli_call(cli, *client, method, json_pack("{s:i}", "recursion", 1), reply, err);
}

/* ---- operations ---- */

struct waiting {
    struct covey_client *client;
    const char *id;
    int seen; /* interrupts */
    bool terminal;
    size_t shown; /* columns of the progress line on the screen */
    json_t *previous; /* the operation when that line was written */
    volatile sig_atomic_t cancelled;
};

/* Signal thread: the first interrupt asks the server to cancel, the second gives up. A lost terminal cancels nothing. */
static void interrupted(int signal_number, void *ud)
{
    struct waiting *waiting = ud;
    if (signal_number != SIGINT && signal_number != SIGTERM && signal_number != SIGQUIT)
        return;
    if (++waiting->seen > 1)
        signals_exit(signal_number); /* the user insists; the operation goes on without us */
    struct error e = ERROR_INIT;
    if (client_cancel(waiting->client, waiting->id, &e))
        fprintf(stderr, "\n%s (interrupt again to leave it running)\n", e.text);
    else
        waiting->cancelled = 1;
}

static bool show_progress(const json_t *operation, void *ud)
{
    struct waiting *waiting = ud;
    if (!waiting->terminal)
        return true;
    struct buf line = {0};
    progress_of_operation(operation, waiting->previous, &line);
    if (line.len) {
        terminal_progress(stdout, line.data, waiting->shown);
        waiting->shown = line.len;
    }
    buf_free(&line);
    json_decref(waiting->previous);
    waiting->previous = json_incref((json_t *)operation);
    return true;
}

static int await_operation(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **final, struct error *err)
{
    struct waiting waiting = {.client = client, .id = json_text(operation, "id"), .terminal = !cli->quiet && isatty(STDOUT_FILENO)};
    if (!*waiting.id)
        return error_set(err, STATUS_INTERNAL, "The server's response has no operation");
    int done;
    if (client_final(operation, &done, err)) { /* finished before it was answered: nothing to wait for */
        if (final)
            *final = json_incref((json_t *)operation);
        return done;
    }
    const char *path = cli->command ? cli->command->path : "";
    if (waiting.terminal && (str_prefix(path, "backup ") || str_prefix(path, "replica ") || str_eq(path, "rebuild"))) { /* they can be silent for long */
        terminal_progress(stdout, json_text(operation, "description"), 0);
        waiting.shown = strlen(json_text(operation, "description"));
    }
    signals_handle(interrupted, &waiting);
    int status = client_wait(client, waiting.id, 0, show_progress, &waiting, final, err);
    signals_handle(NULL, NULL);
    json_decref(waiting.previous);
    if (waiting.shown)
        terminal_progress(stdout, "", waiting.shown);
    if (status && waiting.cancelled)
        error_set(err, STATUS_CANCELLED, "Remote operation canceled by user");
    else if (status == STATUS_UNAVAILABLE) /* the wait has failed, not the operation */
        error_hint(err, "the operation may still succeed: see \"covey operation show %s\"", waiting.id);
    return status;
}

int cli_wait(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **final, struct error *err)
{
    json_t *ended = NULL;
    const int status = await_operation(cli, client, operation, &ended, err);
    if (status != STATUS_OK)
        terminal_quote_error(err);
    if (status == STATUS_OK && !cli->quiet && str_eq(json_text(json_object_get(ended, "metadata"), "consistency"), "crash"))
        fputs("Note: The guest had not frozen its file systems, so this copy is only crash-consistent.\n", stderr);
    if (final != NULL && ended != NULL)
        *final = ended;
    else
        json_decref(ended);
    return status;
}

int cli_call_wait(struct cli *cli, struct covey_client *client, const char *method, json_t *request, json_t **final, struct error *err)
{
    json_t *operation;
    if (final)
        *final = NULL;
    int status = cli_call(cli, client, method, request, &operation, err);
    if (status)
        return status;
    const json_t *wrapped = json_object_get(operation, "operation"); /* UpdateInstanceResponse, UpdateClusterResponse */
    if (!wrapped)
        status = cli_wait(cli, client, operation, final, err);
    else if (json_is_object(wrapped))
        status = cli_wait(cli, client, wrapped, final, err);
    json_decref(operation);
    return status;
}

void cli_say(const struct cli *cli, const char *fmt, ...)
{
    if (cli->quiet)
        return;
    va_list args;
    va_start(args, fmt);
    line_vfprintf(stdout, fmt, args);
    va_end(args);
    fflush(stdout);
}

int cli_read_all(FILE *in, struct buf *out, struct error *err)
{
    char part[8192];
    size_t len;
    while ((len = fread(part, 1, sizeof(part), in)) > 0) {
        buf_add(out, part, len);
        if (out->len > CLI_INPUT_BYTES_MAX)
            return error_set(err, STATUS_INVALID_ARGUMENT, "the input is longer than %d bytes", CLI_INPUT_BYTES_MAX);
    }
    if (ferror(in))
        return error_errno(err, errno, "cannot read standard input");
    if (!out->data)
        buf_puts(out, "");
    return STATUS_OK;
}

/* A file that has been read in part belongs to the shell: it is the script itself, or the list of a loop. */
static bool has_document(struct cli *cli)
{
    enum { QUIET_MS = 3000 };
    struct pollfd in = {.fd = fileno(cli->in), .events = POLLIN};
    if (cli_stdin_is_terminal(cli) || (in.fd >= 0 && (lseek(in.fd, 0, SEEK_CUR) > 0 || fcntl(in.fd, F_GETFD) < 0)))
        return false;
    if (in.fd >= 0 && poll(&in, 1, QUIET_MS) == 0)
        fputs("Waiting for settings on standard input. If there are none, add \"< /dev/null\".\n", stderr);
    return true;
}

int cli_read_given(struct cli *cli, json_t **given, struct error *err)
{
    struct buf text = {0};
    *given = NULL;
    int status = has_document(cli) ? cli_read_all(cli->in, &text, err) : STATUS_OK;
    if (!status && text.len && !str_eq(text.data, "yes\n")) { /* scripts give that answer to every command that might ask */
        *given = yaml_parse(text.data, text.len, false, err);
        status = !*given                                                ? (int)err->code
                 : json_is_object(*given) || json_is_null(*given) ? STATUS_OK
                                                                  : error_set(err, STATUS_INVALID_ARGUMENT, "yaml: expected a map");
    }
    buf_free(&text);
    if (status) {
        json_decref(*given);
        *given = NULL;
        if (!cli_is_stock(cli))
            error_hint(err, "standard input is read as settings; if it has none, add \"< /dev/null\"");
    }
    return status;
}

/* A password may end with a space, but an editor's byte order mark and final newline are no part of it. */
static void keep_one_line(struct buf *value)
{
    const size_t start = (size_t)(str_skip_bom(value->data) - value->data), length = strcspn(value->data + start, "\r\n");
    const char *rest = value->data + start + length;
    if (length > 0 && rest[strspn(rest, "\r\n")] == '\0') {
        memmove(value->data, value->data + start, length);
        value->data[value->len = length] = '\0';
    }
}

/* An empty file would remove the secret, and with it perhaps the encryption of backups. */
static int read_value(const char *key, struct buf *value, struct error *err)
{
    int status = cli_read_all(stdin, value, err);
    const char *ending = strrchr(key, '.');
    if (!status && value->len && (str_eq(ending, ".password") || str_eq(ending, ".trust_password")))
        keep_one_line(value);
    if (status || !spelling_is_secret(key))
        return status;
    struct arena arena;
    arena_init(&arena);
    if (!value->len || !*spelling_trim(value->data, &arena))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "%s: standard input is empty; to remove the key, use \"unset\"", key);
    arena_clear(&arena);
    return status;
}

/* Standard input can be read only once, but a command that retries after a conflict parses its arguments again. */
static int read_value_once(const char *key, struct buf *value, struct error *err)
{
    static char *first_key;
    static struct buf first;
    if (str_eq(key, first_key)) {
        buf_add(value, first.data, first.len);
        return STATUS_OK;
    }
    const int status = read_value(key, value, err);
    if (!status && !first_key) {
        first_key = xstrdup(key);
        buf_add(&first, value->data, value->len);
    }
    return status;
}

int cli_pair(json_t *object, const char *text, struct error *err)
{
    const char *equal = strchr(text, '=');
    if (!equal || equal == text)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid key=value configuration: %s", text);
    char *key = xasprintf("%.*s", (int)(equal - text), text);
    struct buf value = {0};
    int status = STATUS_OK;
    if (strcmp(equal + 1, "-") == 0) /* the value is on standard input */
        status = read_value_once(key, &value, err);
    else
        buf_puts(&value, equal + 1);
    const char *given = value.data ? value.data : "";
    if (!status && (!utf8_valid(given, value.len) || json_object_set_new(object, key, json_string(given))))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid key=value configuration: %s (the value must be UTF-8 without null bytes)", key);
    buf_free(&value);
    free(key);
    return status;
}

json_t *cli_pairs(char **words, int count, struct error *err)
{
    json_t *object = json_object();
    for (int i = 0; i < count; i++)
        if (cli_pair(object, words[i], err)) {
            json_decref(object);
            return NULL;
        }
    return object;
}

json_t *cli_changes(char **words, int count, struct error *err)
{
    if (count != 2 || strchr(words[0], '='))
        return cli_pairs(words, count, err);
    char *pair = xasprintf("%s=%s", words[0], words[1]);
    json_t *changes = cli_pairs(&pair, 1, err);
    free(pair);
    return changes;
}

json_t *cli_words(const char *text)
{
    json_t *list = json_array();
    while (text && *text) {
        size_t len = strcspn(text, ",");
        if (len)
            json_array_append_new(list, json_stringn(text, len));
        text += len + (text[len] == ',');
    }
    return list;
}

/* ---- editor ---- */

static int run_editor(const char *path, struct error *err)
{
    const char *editor = getenv("VISUAL");
    if (str_empty(editor))
        editor = getenv("EDITOR");
    if (str_empty(editor))
        editor = "vi";
    char *command = xasprintf("%s \"$0\"", editor); /* the variable may hold arguments: the shell splits it */
    const char *const argv[] = {"sh", "-c", command, path, NULL};
    pid_t pid;
    posix_spawnattr_t attributes;
    sigset_t none;
    sigemptyset(&none); /* ours are blocked */
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    int failed = posix_spawnp(&pid, "sh", NULL, &attributes, (char *const *)argv, environ);
    int state = 0;
    while (!failed && waitpid(pid, &state, 0) < 0 && errno == EINTR)
        ;
    posix_spawnattr_destroy(&attributes);
    free(command);
    if (failed)
        return error_errno(err, failed, "cannot start the editor");
    return WIFEXITED(state) && WEXITSTATUS(state) == 0 ? STATUS_OK : error_set(err, STATUS_CANCELLED, "the editor %s failed", editor);
}

int cli_edit(struct cli *cli, const char *initial, struct buf *edited, struct error *err)
{
    if (!cli_stdin_is_terminal(cli))
        return cli_read_all(cli->in, edited, err);
    char path[] = "/tmp/covey_editor_XXXXXX.yaml";
    int fd = mkstemps(path, 5);
    if (fd < 0)
        return error_errno(err, errno, "cannot create a temporary file");
    size_t len = strlen(initial);
    int status = write(fd, initial, len) == (ssize_t)len ? STATUS_OK : error_errno(err, errno, "cannot write %s", path);
    close(fd);
    if (!status)
        status = run_editor(path, err);
    if (!status)
        status = file_read(path, CLI_INPUT_BYTES_MAX, edited, err);
    (void)unlink(path); /* only a left-over if it fails */
    return status;
}
