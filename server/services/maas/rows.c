/* See rows.h. */
#include "rows.h"

#include "client.h"
#include "server/core/base/daemon.h"

void maas_digest(const char *url, const struct maas_wanted *wanted, char out[MAAS_DIGEST_SIZE])
{
    struct buf text = {0};
    buf_printf(&text, "%s\n%s\n%s\n%s\n%s", url, wanted->machine, wanted->project, wanted->name, wanted->nics);
    sha256_hex(text.data, text.len, out);
    buf_free(&text);
}

bool maas_row_is_pending(const struct maas_row *row, const char *url)
{
    char digest[MAAS_DIGEST_SIZE];
    maas_digest(url, &row->wanted, digest);
    return !str_eq(digest, row->applied);
}

#define SELECT_ROWS                                                                                                    \
    "SELECT d.id, d.instance_id, i.name, p.name, m.name, iif(i.id IS NULL, '', d.nics) AS wanted, d.url, d.system_id," \
    " d.hostname, d.domain, d.hwaddr, d.requested_at, d.applied, d.refused FROM maas_devices d"                        \
    " LEFT JOIN instances i ON i.id = d.instance_id LEFT JOIN projects p ON p.id = i.project_id"                       \
    " LEFT JOIN maas_machines m ON m.node_id = i.node_id"

static struct maas_row read_row(struct sql_stmt *s, struct arena *arena)
{
    enum { COLUMNS = 14 };
    const char *text[COLUMNS];
    for (int i = 0; i < COLUMNS; i++) {
        text[i] = arena_strdup(arena, sql_text(s, i));
    }
    return (struct maas_row){.id = sql_int(s, 0),
                             .instance = sql_int(s, 1),
                             .wanted = {text[2], text[3], text[4], text[5]},
                             .identity = {text[6], text[7], text[8], text[9], text[10], sql_int(s, 11)},
                             .applied = text[12],
                             .refused = text[13]};
}

int maas_rows_load(struct sql *sql, int64_t instance, struct maas_row **out, size_t *count, struct arena *arena,
                   struct error *err)
{
    struct sql_stmt *s = NULL;
    if (instance == MAAS_ALL_ROWS) {
        s = sql_query(sql, SELECT_ROWS " ORDER BY wanted <> '', d.id", "");
    } else if (instance == MAAS_DELETIONS) {
        s = sql_query(sql, SELECT_ROWS " WHERE wanted = '' ORDER BY d.id", "");
    } else {
        s = sql_query(sql, SELECT_ROWS " WHERE d.instance_id = ?1", "i", instance);
    }
    *out = NULL;
    *count = 0;
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = read_row(s, arena);
    }
    return sql_done(s, err);
}

/* An upsert would advance the table's sequence each time, and so write although nothing changes. */
static int add_if_missing(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO maas_devices (instance_id) SELECT ?1"
                    " WHERE NOT EXISTS (SELECT 1 FROM maas_devices WHERE instance_id = ?1)",
                    "i", instance);
}

int maas_row_store_nics(struct sql *sql, int64_t instance, const char *nics, struct error *err)
{
    if (!str_empty(nics) && add_if_missing(sql, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE maas_devices SET nics = ?2 WHERE instance_id = ?1 AND nics <> ?2", "is", instance,
                    nics);
}

int maas_row_store(struct sql *sql, const struct maas_row *row, struct error *err)
{
    const struct maas_identity *identity = &row->identity;
    if (add_if_missing(sql, row->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE maas_devices SET url = ?2, system_id = ?3, hostname = ?4, domain = ?5, hwaddr = ?6,"
                    " requested_at = ?7, applied = ?8, refused = ?9 WHERE instance_id = ?1",
                    "isssssiss", row->instance, identity->url, identity->system_id, identity->hostname,
                    identity->domain, identity->hwaddr, identity->requested_at, row->applied, row->refused);
}

int maas_row_invalidate(struct sql *sql, const struct maas_row *row, struct error *err)
{
    return sql_exec(sql, err, "UPDATE maas_devices SET applied = '' WHERE id = ?1 AND applied = ?2 AND system_id = ?3",
                    "iss", row->id, row->applied, row->identity.system_id);
}

int maas_row_release(struct sql *sql, const struct maas_row *row, struct error *err)
{
    const struct maas_row empty = {
        .instance = row->instance, .identity = {"", "", "", "", "", 0}, .applied = "", .refused = ""};
    if (maas_row_store(sql, &empty, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "DELETE FROM maas_devices WHERE instance_id = ?1"
                    " AND (nics = '' OR NOT EXISTS (SELECT 1 FROM instances WHERE id = ?1))",
                    "i", row->instance);
}

/* A later row with the same name and MAC address may have created the device without having stored its ID yet. */
int maas_row_has_rival(struct sql *sql, const struct maas_row *row, const char *system_id, bool *out, struct error *err)
{
    int64_t count = 0;
    const int status =
        sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM maas_devices WHERE instance_id <> ?1 AND (system_id = ?2 OR"
                    " (?3 <> 0 AND id > ?3 AND hostname = ?4 AND hwaddr = ?5))",
                    "isiss", row->instance, system_id, row->id, row->identity.hostname, row->identity.hwaddr);
    *out = count > 0;
    return status;
}
