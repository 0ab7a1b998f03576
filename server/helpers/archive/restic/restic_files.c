/* `restic-list` and `restic-dump`: single files in a snapshot. Both take "snapshot", "path" (of a directory in it) and
 * "name" (of an entry there), in the form of proto/core/file_name.h, and "sparse" (sparse_files.h). */
#include "restic.h"

#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "server/helpers/archive/commands.h"
#include "sparse_files.h"
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    PAGE_BYTES = 1 << 20,
    ENTRY_BYTES = 100, /* besides its texts */
    /* The bits of Go's os.FileMode. */
    GO_SETUID = 1 << 23,
    GO_SETGID = 1 << 22,
    GO_STICKY = 1 << 20,
};

static void add_character(struct buf *out, uint32_t code)
{
    static const unsigned char leads[] = {0, 0xc0, 0xe0, 0xf0};
    const int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    buf_printf(out, "%c", (int)(leads[more] | code >> 6 * more));
    for (int i = more; i-- > 0;) {
        buf_printf(out, "%c", (int)(0x80 | (code >> 6 * i & 0x3f)));
    }
}

/* restic stores a name with the escapes of Go's strconv.Quote. The caller frees the result. */
static char *unquote(const char *text)
{
    static const char letters[] = "abfnrtv", controls[] = "\a\b\f\n\r\t\v";
    struct buf name = {0};
    for (const char *c = text; *c != '\0'; c++) {
        if (*c != '\\' || c[1] == '\0') {
            buf_add(&name, c, 1);
            continue;
        }
        const char kind = *++c, *letter = strchr(letters, kind);
        const size_t digits = (size_t)(kind == 'x') * 2 + (size_t)(kind == 'u') * 4 + (size_t)(kind == 'U') * 8;
        char number[9] = "";
        memcpy(number, c + 1, strnlen(c + 1, digits));
        const uint32_t code = (uint32_t)strtoul(number, NULL, 16);
        if (digits > 2) {
            add_character(&name, code);
        } else {
            buf_printf(&name, "%c", digits > 0 ? (int)code : *(letter != NULL ? &controls[letter - letters] : c));
        }
        c += strlen(number);
    }
    return buf_take(&name);
}

static json_t *as_text(const char *name)
{
    char *text = file_name_to_text(name);
    json_t *value = json_string(text);
    free(text);
    return value;
}

static json_t *link_target(const json_t *node)
{
    size_t size = 0;
    uint8_t *raw = base64_decode(helper__text(node, "linktarget_raw"), &size);
    char *target = size > 0 ? xasprintf("%.*s", (int)size, (char *)raw) : xstrdup(helper__text(node, "linktarget"));
    json_t *value = as_text(target);
    free(target);
    free(raw);
    return value;
}

/* Returns the real size of a packed file, or -1 for any other. */
static int64_t unpacked_size(const json_t *node, const char *token)
{
    const json_t *attributes = json_object_get(node, "extended_attributes");
    int64_t bytes = -1;
    for (size_t i = 0; i < json_array_size(attributes) && *token != '\0'; i++) {
        const char *name = helper__text(json_array_get(attributes, i), "name");
        if (str_prefix(name, SPARSE_ATTRIBUTE) && str_eq(name + strlen(SPARSE_ATTRIBUTE), token)) {
            size_t length = 0;
            AUTO(free_memory)
            uint8_t *value = base64_decode(helper__text(json_array_get(attributes, i), "value"), &length);
            AUTO(free_memory) char *text = xasprintf("%.*s", (int)length, value != NULL ? (char *)value : "");
            (void)parse_i64(text, 0, INT64_MAX, &bytes); /* the file then counts as plain */
        }
    }
    return bytes;
}

static json_t *describe(const json_t *node, const char *name)
{
    const char *type = helper__text(node, "type");
    const int64_t mode = helper__number(node, "mode", 0);
    const int64_t permissions = (mode & 0777) | ((mode & GO_SETUID) != 0 ? 04000 : 0) |
                                ((mode & GO_SETGID) != 0 ? 02000 : 0) | ((mode & GO_STICKY) != 0 ? 01000 : 0);
    const char *other = str_eq(type, "dir") ? "directory" : "other";
    return json_pack("{s:o, s:s, s:I, s:I, s:I, s:I, s:s, s:o}", "name", as_text(name), "type",
                     str_eq(type, "file") || str_eq(type, "symlink") ? type : other, "size",
                     (json_int_t)helper__number(node, "size", 0), "mode", (json_int_t)permissions, "uid",
                     (json_int_t)helper__number(node, "uid", 0), "gid", (json_int_t)helper__number(node, "gid", 0),
                     "modified_at", helper__text(node, "mtime"), "link_target", link_target(node));
}

/* Inode numbers may exceed the range of jansson's integers. */
static void read_tree(void *ud, const char *line)
{
    json_t *tree = json_loads(line, JSON_DECODE_INT_AS_REAL, NULL), *node = NULL;
    static const char *const numbers[] = {"mode", "size", "uid", "gid"};
    size_t i = 0;
    json_array_foreach(json_object_get(tree, "nodes"), i, node)
    {
        for (size_t k = 0; k < countof(numbers); k++) {
            const double value = json_real_value(json_object_get(node, numbers[k]));
            json_object_set_new(node, numbers[k], json_integer(value >= 0 && value < 0x1p63 ? (json_int_t)value : 0));
        }
    }
    *(json_t **)ud = tree;
}

struct entry {
    const char *name;
    const json_t *node;
    bool is_packed;
};

static int compare_entries(const void *left, const void *right)
{
    return strcmp(((const struct entry *)left)->name, ((const struct entry *)right)->name);
}

/* A packed file gets its real name and size. */
static struct entry read_entry(struct restic_session *session, json_t *node)
{
    AUTO(free_memory) char *name = unquote(helper__text(node, "name"));
    const int64_t bytes = unpacked_size(node, helper__text(session->in, "sparse"));
    const bool is_packed = bytes >= 0 && str_eq(strrchr(name, '.'), SPARSE_SUFFIX);
    if (is_packed) {
        *strrchr(name, '.') = '\0';
        json_object_set_new(node, "size", json_integer(bytes));
    }
    return (struct entry){arena_strdup(&session->arena, name), node, is_packed};
}

/* Those of the directory "path", sorted. Unlike `restic ls`, the tree has exact names, and the targets of links. */
static int read_entries(struct restic_session *session, struct entry **out, size_t *count, struct error *err)
{
    json_t *tree = NULL;
    struct restic_run run = {.on_output = read_tree, .ud = &tree};
    RESTIC_ADD(session, &run, "cat", "--json", "tree",
               restic__subtree(session, file_name_from_text(helper__text(session->in, "path"))));
    if (restic__try(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *cause = strrchr(run.last_message, ':');
    if (run.exit_code == RESTIC_EXIT_FAILED && (str_eq(cause, ": not found") || str_eq(cause, ": not a directory"))) {
        return error_set(err, STATUS_NOT_FOUND, "The backup has no such directory; symbolic links are not followed");
    }
    if (restic__result(&run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!json_is_object(tree)) {
        return error_set(err, STATUS_INTERNAL, "restic has printed no directory");
    }
    const json_t *nodes = json_object_get(tree, "nodes");
    *count = json_array_size(nodes);
    *out = arena_alloc(&session->arena, (*count + 1) * sizeof **out);
    for (size_t i = 0; i < *count; i++) {
        (*out)[i] = read_entry(session, json_array_get(nodes, i));
    }
    qsort(*out, *count, sizeof **out, compare_entries);
    return STATUS_OK;
}

/* Output: "files", which follow the entry "after" or are just "name", and "next" if there are more. */
int helper__restic_list(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    struct entry *entries = NULL;
    size_t count = 0, bytes = 0;
    const char *after = file_name_from_text(helper__text(in, "after"));
    const char *wanted = file_name_from_text(helper__text(in, "name"));
    if (restic__open(in, &session, err) != STATUS_OK || read_entries(&session, &entries, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *files = json_array();
    for (size_t i = 0; i < count; i++) {
        const char *name = entries[i].name;
        const json_t *node = entries[i].node;
        if (strcmp(name, after) <= 0 || (*wanted != '\0' && !str_eq(name, wanted))) {
            continue;
        }
        if (bytes > PAGE_BYTES) {
            json_object_set(out, "next", json_object_get(json_array_get(files, json_array_size(files) - 1), "name"));
            break;
        }
        json_array_append_new(files, describe(node, name));
        bytes += ENTRY_BYTES + strlen(name) + strlen(helper__text(node, "linktarget"));
    }
    json_object_set_new(out, "files", files);
    return STATUS_OK;
}

/* A child unpacks restic's output. It exits if the daemon closes the stream, which then cancels the run as usual. */
static int dump_unpacked(struct restic_session *session, struct restic_run *run, struct error *err)
{
    int ends[2], ended = -1;
    const pid_t pid = pipe2(ends, O_CLOEXEC) == 0 ? fork() : -1;
    if (pid < 0) {
        return error_errno(err, errno, "Failed to fork");
    }
    if (pid == 0) {
        close(ends[1]);
        FILE *input = fdopen(ends[0], "r");
        _exit(input == NULL || !sparse__unpack_stream(helper__text(session->in, "sparse"), input, session->stream));
    }
    close(ends[0]);
    close(session->stream);
    session->stream = ends[1];
    const int status = restic__run(session, run, err);
    close(ends[1]);
    while (waitpid(pid, &ended, 0) < 0 && errno == EINTR) {
    }
    return status != STATUS_OK || ended == 0 ? status : error_set(err, STATUS_CANCELLED, "restic was interrupted");
}

/* Writes the content of a regular file to the stream. */
int helper__restic_dump(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    struct restic_run run = {.outputs_data = true};
    const char *name = file_name_from_text(helper__text(in, "name"));
    struct entry *entries = NULL;
    size_t count = 0;
    if (restic__open(in, &session, err) != STATUS_OK ||
        (*helper__text(in, "sparse") != '\0' && read_entries(&session, &entries, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    bool is_packed = false;
    for (size_t i = 0; i < count; i++) {
        is_packed = is_packed || (entries[i].is_packed && str_eq(entries[i].name, name));
    }
    RESTIC_ADD(&session, &run, "dump", "--json",
               restic__subtree(&session, file_name_from_text(helper__text(in, "path"))),
               arena_printf(&session.arena, "/%s%s", name, is_packed ? SPARSE_SUFFIX : ""));
    return is_packed ? dump_unpacked(&session, &run, err) : restic__run(&session, &run, err);
}
