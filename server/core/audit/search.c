/* Finds records in this member's audit log, from the newest line backwards. Only lines whose text can match are
 * parsed. */
#include "audit_private.h"

#include "server/core/base/view.h"
#include "server/core/base/view_roles.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    CHUNK_BYTES = 8 * AUDIT_LINE_BYTES_MAX,
    TIME_OFFSET = sizeof "{\"time\":\"" - 1,
    TIME_BYTES = AUDIT_TIME_SIZE - 1
};

struct user {
    const char *name;
    struct buf json;
};

struct search {
    const struct audit_query *query;
    struct buf project; /* as a JSON string; empty if not requested */
    struct user *users; /* the requested name, and the subjects that are listed under it */
    size_t user_count;
    Covey__V1__ListAuditRecordsResponse *out;
    struct arena *arena;
};

static bool contains(const char *line, size_t length, const struct buf *text)
{
    return text->len == 0 || memmem(line, length, text->data, text->len) != NULL;
}

static bool contains_user(const struct search *search, const char *line, size_t length)
{
    bool found = search->user_count == 0;
    for (size_t i = 0; i < search->user_count && !found; i++) {
        found = contains(line, length, &search->users[i].json);
    }
    return found;
}

static bool may_match(const struct search *search, const char *line, size_t length)
{
    static const char gap[] = "\",\"method\":\"" AUDIT_GAP "\"";
    const struct audit_query *query = search->query;
    if (length < TIME_OFFSET + TIME_BYTES + sizeof gap ||
        (*query->since != '\0' && memcmp(line + TIME_OFFSET, query->since, TIME_BYTES) < 0) ||
        (*query->until != '\0' && memcmp(line + TIME_OFFSET, query->until, TIME_BYTES) >= 0)) {
        return false;
    }
    return memcmp(line + TIME_OFFSET + TIME_BYTES, gap, sizeof gap - 1) == 0 ||
           (contains(line, length, &search->project) && contains_user(search, line, length));
}

static bool has_text(const json_t *record, const char *field, const char *text)
{
    return str_eq(json_string_value(json_object_get(record, field)), text);
}

static bool matches(const struct search *search, const json_t *record)
{
    const struct audit_query *query = search->query;
    bool by_user =
        *query->user == '\0' || has_text(record, "identity", query->user) || has_text(record, "name", query->user);
    for (size_t i = 1; i < search->user_count && !by_user; i++) {
        by_user = has_text(record, "protocol", "oidc") && has_text(record, "identity", search->users[i].name);
    }
    return has_text(record, "method", AUDIT_GAP) ||
           (by_user && (*query->project == '\0' || has_text(record, "project", query->project)));
}

/* A line that a crash has damaged is skipped; the gap after it is recorded. */
static void search_line(struct search *search, const char *line, size_t length)
{
    Covey__V1__ListAuditRecordsResponse *out = search->out;
    json_t *object = may_match(search, line, length) ? json_loadb(line, length, 0, NULL) : NULL;
    if (object != NULL && matches(search, object)) {
        out->more = out->n_records == search->query->limit;
        ProtobufCMessage *record =
            out->more ? NULL
                      : codec_from_json(&covey__v1__audit_record__descriptor, object, search->arena, ERROR_IGNORED);
        if (record != NULL) {
            out->records = arena_grow(search->arena, out->records, out->n_records, sizeof(void *));
            out->records[out->n_records++] = (Covey__V1__AuditRecord *)record;
        }
    }
    json_decref(object);
}

static void search_lines(struct search *search, const char *lines, size_t length)
{
    while (length > 0 && !search->out->more) {
        const char *before = memrchr(lines, '\n', length - 1);
        const size_t start = before != NULL ? (size_t)(before + 1 - lines) : 0;
        search_line(search, lines + start, length - start);
        length = start;
    }
}

static int search_file(struct search *search, const struct audit_file *file, char *chunk, struct error *err)
{
    for (off_t end = file->size; end > 0 && !search->out->more;) {
        const off_t start = end > CHUNK_BYTES ? end - CHUNK_BYTES : 0;
        const size_t length = (size_t)(end - start);
        const ssize_t got = pread(file->fd, chunk, length, start);
        if (got != (ssize_t)length) {
            return error_errno(err, got < 0 ? errno : EIO, "Cannot read the audit log");
        }
        /* The chunk's first line may begin before it, and is then read with the next chunk. */
        const char *first_end = start > 0 ? memchr(chunk, '\n', length - 1) : NULL;
        const size_t skipped = first_end != NULL ? (size_t)(first_end + 1 - chunk) : 0;
        search_lines(search, chunk + skipped, length - skipped);
        end = start + (off_t)skipped;
    }
    return STATUS_OK;
}

static void add_user(struct search *search, const char *name)
{
    search->users = arena_grow(search->arena, search->users, search->user_count, sizeof *search->users);
    struct user *user = &search->users[search->user_count++];
    *user = (struct user){.name = name};
    buf_json_string(&user->json, name);
}

/* A token may lack the label, so its records have only the subject. */
static void find_users(struct search *search)
{
    add_user(search, search->query->user);
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_principals; i++) {
        const view_principal *one = view->message->principals[i];
        if (one->key[0] == PRINCIPAL_USER && str_eq(one->label, search->query->user)) {
            add_user(search, arena_strndup(search->arena, one->key + 1, strcspn(one->key + 1, "\n")));
        }
    }
    view_unref(view);
}

int audit_search(const struct audit_query *query, Covey__V1__ListAuditRecordsResponse *out, struct arena *arena,
                 struct error *err)
{
    struct search search = {.query = query, .out = out, .arena = arena};
    struct audit_file *files = NULL;
    struct buf unwritten = {0};
    size_t count = 0;
    char *chunk = xmalloc(CHUNK_BYTES);
    if (*query->project != '\0') {
        buf_json_string(&search.project, query->project);
    }
    if (*query->user != '\0') {
        find_users(&search);
    }
    int status = audit__snapshot(&files, &count, &unwritten, err);
    search_lines(&search, unwritten.data, unwritten.len);
    for (size_t i = count; i-- > 0;) {
        if (status == STATUS_OK) {
            status = search_file(&search, &files[i], chunk, err);
        }
        close(files[i].fd);
    }
    free(files);
    free(chunk);
    buf_free(&unwritten);
    buf_free(&search.project);
    for (size_t i = 0; i < search.user_count; i++) {
        buf_free(&search.users[i].json);
    }
    return status;
}
