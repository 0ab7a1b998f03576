/* See list_json.h. */
#include "list_json.h"

#include "proto/rpc/codec_list.h"
#include <pthread.h>
#include <sys/param.h>
#include <unistd.h>

enum {
    THREADS_MAX = 4,
    THREAD_BYTES_MIN = 512 << 10, /* of the packed form, like the next */
    PIECE_BYTES_MIN = 64 << 10,
};

struct conversion {
    const struct field_info *field;
    size_t piece_bytes;
    pthread_mutex_t lock; /* protects the rest */
    struct rpc_packed *response;
    struct buf begun; /* the start of a field, taken from the response with the last piece */
    struct list_json *out;
    size_t failed; /* the first piece with an error, or LIST_PIECES_MAX */
    struct error err;
};

/* Replaces `packed` with the next whole fields. The last piece has all that is left, whole or not. */
static void take_fields_locked(struct conversion *in, struct buf *packed)
{
    size_t whole = 0;
    packed->len = 0;
    buf_add(packed, in->begun.data, in->begun.len);
    while (whole == 0 && rpc_packed_left(in->response) > 0) {
        const size_t end = packed->len + in->piece_bytes;
        const uint8_t *data = NULL;
        for (size_t len; (len = rpc_packed_next(in->response, end - packed->len, &data)) > 0;) {
            buf_add(packed, data, len);
        }
        whole = codec_list_whole_fields((const uint8_t *)packed->data, packed->len);
    }
    in->begun.len = 0;
    if (rpc_packed_left(in->response) > 0) {
        buf_add(&in->begun, packed->data + whole, packed->len - whole);
        packed->len = whole;
    }
}

static void *convert_pieces(void *ud)
{
    struct conversion *in = ud;
    struct buf packed = {0};
    pthread_mutex_lock(&in->lock);
    while (in->failed == LIST_PIECES_MAX && rpc_packed_left(in->response) > 0) {
        const size_t index = in->out->count++;
        covey_assert(index < LIST_PIECES_MAX);
        take_fields_locked(in, &packed);
        pthread_mutex_unlock(&in->lock);

        struct buf text = {0};
        struct error err = ERROR_INIT;
        (void)buf_grow(&text, packed.len + packed.len / 8); /* enough for most lists */
        text.len = 0;
        const int status = codec_list_to_json(in->field, (const uint8_t *)packed.data, packed.len, &text, &err);

        pthread_mutex_lock(&in->lock);
        in->out->pieces[index] = text;
        if (status != STATUS_OK && index < in->failed) {
            in->failed = index;
            in->err = err;
        }
    }
    pthread_mutex_unlock(&in->lock);
    buf_free(&packed);
    return NULL;
}

static void run_threads(struct conversion *in, size_t bytes)
{
    const size_t wanted = MIN(bytes / THREAD_BYTES_MIN, (size_t)THREADS_MAX);
    const long count = wanted > 1 ? MIN((long)wanted, sysconf(_SC_NPROCESSORS_ONLN)) : 1;
    pthread_t threads[THREADS_MAX - 1];
    size_t started = 0;
    for (long i = 1; i < count; i++) { /* if one cannot be started, the others do its work */
        started += pthread_create(&threads[started], NULL, convert_pieces, in) == 0;
    }
    convert_pieces(in);
    for (size_t i = 0; i < started; i++) {
        pthread_join(threads[i], NULL);
    }
}

/* The opening bracket replaces the comma before the first element. */
static void add_brackets(struct list_json *list)
{
    list->count = MAX(list->count, 1);
    struct buf *first = list->pieces, *last = &list->pieces[list->count - 1];
    while (first < last && first->len == 0) {
        first++;
    }
    if (first->len > 0) {
        first->data[0] = '[';
    } else {
        buf_puts(first, "[");
    }
    buf_puts(last, "]");
}

int list_json_convert(struct list_json *out, const struct field_info *field, struct rpc_packed *response,
                      struct error *err)
{
    const size_t bytes = rpc_packed_left(response);
    struct conversion in = {.field = field,
                            .piece_bytes = MAX(bytes / LIST_PIECES_MAX + 1, (size_t)PIECE_BYTES_MIN),
                            .lock = PTHREAD_MUTEX_INITIALIZER,
                            .response = response,
                            .out = out,
                            .failed = LIST_PIECES_MAX};
    *out = (struct list_json){0};
    run_threads(&in, bytes);
    buf_free(&in.begun);
    pthread_mutex_destroy(&in.lock);
    if (in.failed == LIST_PIECES_MAX) {
        add_brackets(out);
        return STATUS_OK;
    }
    while (out->count > 0) {
        buf_free(&out->pieces[--out->count]);
    }
    *err = in.err;
    return (int)err->code;
}
