/* One message from another server during a migration, read as an offer, an outcome and an index. */
#include "fuzz.h"
#include "proto/rpc/codec.h"
#include "server/lib/migration/index.h"
#include "server/lib/migration/offer.h"
#include "server/model/instances/id_ranges.h"

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    registry_init();
    return 0;
}

static int discard(void *ud, const void *data, size_t len, struct error *err)
{
    return STATUS_OK;
}

static void ignore(void *ud)
{
}

static int read_offer(struct migration_stream *stream, struct arena *arena, struct error *err)
{
    struct migration_offer offer;
    struct id_ranges ids = {0};
    if (migration_offer_receive(stream, arena, &offer, err) != STATUS_OK) {
        return (int)err->code;
    }
    must(migration_offer_send(stream, &offer, err) == STATUS_OK);
    const int status = id_ranges_read(offer.ids, &ids, err);
    id_ranges_free(&ids);
    json_decref(offer.ids);
    return status;
}

static int read_outcome(struct migration_stream *stream, struct arena *arena, struct error *err)
{
    return migration_outcome_receive(stream, err);
}

static int read_index(struct migration_stream *stream, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__TakenMigration taken = COVEY__INTERNAL__V1__TAKEN_MIGRATION__INIT;
    json_t *inner = NULL;
    const int status = migration_index_receive(stream, false, arena, &taken, &inner, err);
    json_decref(inner);
    return status;
}

static void receive(const uint8_t *data, size_t len,
                    int (*reader)(struct migration_stream *stream, struct arena *arena, struct error *err))
{
    static const struct migration_carrier carrier = {discard, ignore, ignore};
    struct migration_stream *stream = migration_stream_new();
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    must(migration_stream_connect(stream, &carrier, NULL));
    migration_stream_put(stream, data, len, true);
    migration_stream_put(stream, NULL, 0, true);
    if (reader(stream, &arena, &err) != STATUS_OK) {
        must_tell(err);
    }
    migration_stream_close(stream);
    migration_stream_unref(stream);
    arena_clear(&arena);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    receive(data, len, read_offer);
    receive(data, len, read_outcome);
    receive(data, len, read_index);
    return 0;
}
