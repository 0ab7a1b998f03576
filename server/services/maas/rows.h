/* The table maas_devices. Every function that takes `sql` runs inside a transaction. */
#ifndef COVEY_SERVER_MAAS_ROWS_H
#define COVEY_SERVER_MAAS_ROWS_H

#include "storage/sql.h"

enum { MAAS_DIGEST_SIZE = 65 };

/* What MAAS should have for an instance. */
struct maas_wanted {
    const char *name, *project; /* "" if the instance was deleted */
    const char *machine;        /* "" if its member has not reported one */
    const char *nics;           /* see maas_nics_encode(); "" asks for the deletion of the device */
};

/* What is known of the device. The columns of the same names describe the fields. */
struct maas_identity {
    const char *url, *system_id, *hostname, *domain, *hwaddr;
    int64_t requested_at;
};

struct maas_row {
    int64_t id, instance;
    struct maas_wanted wanted;
    struct maas_identity identity;
    const char *applied, *refused;
};

void maas_digest(const char *url, const struct maas_wanted *wanted, char out[MAAS_DIGEST_SIZE]);
/* Whether the server at `url` may differ from the row. */
bool maas_row_is_pending(const struct maas_row *row, const char *url);

enum { MAAS_ALL_ROWS = 0, MAAS_DELETIONS = -1 };
/* Loads the row of an instance, or the rows that one of the constants selects. Deletions come first. */
int maas_rows_load(struct sql *sql, int64_t instance, struct maas_row **out, size_t *count, struct arena *arena,
                   struct error *err);
/* Stores an instance's NICs. Without NICs, no row is added. */
int maas_row_store_nics(struct sql *sql, int64_t instance, const char *nics, struct error *err);
/* Stores the identity, `applied` and `refused`, and adds the row if it is missing. */
int maas_row_store(struct sql *sql, const struct maas_row *row, struct error *err);
/* Makes the row pending, unless it has been applied again since it was read. */
int maas_row_invalidate(struct sql *sql, const struct maas_row *row, struct error *err);
/* Records that the device is gone. The row stays only if the instance has got NICs again. */
int maas_row_release(struct sql *sql, const struct maas_row *row, struct error *err);
/* Whether the device that a search for `row` has found belongs to another row. */
int maas_row_has_rival(struct sql *sql, const struct maas_row *row, const char *system_id, bool *out,
                       struct error *err);

#endif
