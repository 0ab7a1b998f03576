/* See list_json.h. */
#include "list_json.h"

#include "proto/core/parallel.h"
#include "proto/rpc/codec_list.h"
#include <pthread.h>
#include <stdlib.h>
#include <sys/param.h>

enum {
    OVERSIZE_FACTOR = 4,
    THREAD_BYTES_MIN = 512 << 10, /* of the packed form, like the next */
    PIECE_BYTES_MIN = 64 << 10,
};

static_assert((int)PARALLEL_THREADS_MAX <= (int)RPC_LIST_BUFFERS_MAX, "each thread writes into its own buffer");

struct conversion {
    const struct field_info *field;
    size_t bytes, piece_bytes;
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

static void convert_pieces(void *ud, size_t thread)
{
    struct conversion *in = ud;
    struct buf packed = {0}, text = in->bytes >= THREAD_BYTES_MIN ? rpc_list_buffer() : (struct buf){0};
    if (text.cap / OVERSIZE_FACTOR > in->bytes) { /* a slow client would keep the memory of a much longer list */
        buf_free(&text);
    }
    (void)buf_grow(&text, in->bytes + in->bytes / 8); /* mostly enough; pages that stay unused cost nothing */
    text.len = 0;
    pthread_mutex_lock(&in->lock);
    struct buf *kept = &in->out->buffers[thread];
    while (in->failed == LIST_PIECES_MAX && rpc_packed_left(in->response) > 0) {
        const size_t index = in->out->count++;
        covey_assert(index < LIST_PIECES_MAX);
        take_fields_locked(in, &packed);
        pthread_mutex_unlock(&in->lock);

        const size_t offset = text.len;
        struct error err = ERROR_INIT;
        const int status = codec_list_to_json(in->field, (const uint8_t *)packed.data, packed.len, &text, &err);

        pthread_mutex_lock(&in->lock);
        in->out->pieces[index] = (struct rpc_range){kept, offset, text.len - offset};
        if (status != STATUS_OK && index < in->failed) {
            in->failed = index;
            in->err = err;
        }
    }
    *kept = text;
    pthread_mutex_unlock(&in->lock);
    buf_free(&packed);
}

/* Removes empty pieces, and the comma before the first element. */
static void trim_pieces(struct list_json *list)
{
    size_t count = 0;
    for (size_t i = 0; i < list->count; i++) {
        if (list->pieces[i].len > 0) {
            list->pieces[count++] = list->pieces[i];
        }
    }
    list->count = count;
    if (count > 0) {
        list->pieces[0].offset++;
        list->pieces[0].len--;
    }
}

struct list_json *list_json_convert(const struct field_info *field, struct rpc_packed *response, struct error *err)
{
    const size_t bytes = rpc_packed_left(response);
    struct conversion in = {.field = field,
                            .bytes = bytes,
                            .piece_bytes = MAX(bytes / LIST_PIECES_MAX + 1, (size_t)PIECE_BYTES_MIN),
                            .lock = PTHREAD_MUTEX_INITIALIZER,
                            .response = response,
                            .out = xcalloc(1, sizeof *in.out),
                            .failed = LIST_PIECES_MAX};
    parallel_run(bytes / THREAD_BYTES_MIN, convert_pieces, &in);
    buf_free(&in.begun);
    pthread_mutex_destroy(&in.lock);
    if (in.failed < LIST_PIECES_MAX) {
        list_json_free(in.out);
        *err = in.err;
        return NULL;
    }
    trim_pieces(in.out);
    return in.out;
}

void list_json_free(struct list_json *list)
{
    for (size_t i = 0; list != NULL && i < RPC_LIST_BUFFERS_MAX; i++) {
        rpc_list_buffer_free(&list->buffers[i]);
    }
    free(list);
}
