/* The commands that are the same for all stores: parts, encryption and the test. See store.h. */
#include "store.h"

#include "proto/core/json_text.h"
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    BATCH_MS = 5000,                /* a command begins no further part after this time */
    BATCH_FREE_BYTES_MIN = 1 << 30, /* with less disk space, the daemon checks it after each part */
    MIB = 1 << 20,
    PART_BYTES_MIN = 16 * MIB,
    PART_BYTES_MAX = 256 * MIB, /* a part is held in memory */
    PARTS_MAX = 10000,          /* S3's limit */
};

int64_t number_of(const json_t *in, const char *key)
{
    return json_integer_value(json_object_get(in, key));
}

bool store_is_directory(const json_t *in)
{
    return *json_text(in, "directory") != '\0';
}

static const struct store *store_of(const json_t *in)
{
    return store_is_directory(in) ? &directory_store : &s3_store;
}

int store_list(const json_t *in, json_t *out, struct error *err)
{
    return store_of(in)->list(in, out, err);
}

int store_delete(const json_t *in, json_t *out, struct error *err)
{
    return store_of(in)->remove(in, out, err);
}

int store_begin(const json_t *in, json_t *out, struct error *err)
{
    return store_of(in)->begin(in, out, err);
}

int store_complete(const json_t *in, json_t *out, struct error *err)
{
    return store_of(in)->complete(in, out, err);
}

int store_abort(const json_t *in, json_t *out, struct error *err)
{
    return store_of(in)->abort(in, out, err);
}

/* ---- uploads ---- */

static bool is_encrypted(const json_t *in)
{
    return *json_text(in, "encryption_keys") != '\0';
}

/* Reads the part's bytes, and sets "bytes" and "last". All parts but the last have one size, as some servers demand. */
static int read_part(const json_t *in, struct store_part *part, json_t *out, struct error *err)
{
    const int fd = (int)number_of(in, "fd");
    struct stat st;
    if (fstat(fd, &st) < 0) {
        return error_errno(err, errno, "Failed to read the backup's file");
    }
    const int64_t size = is_encrypted(in) ? cipher_encrypted_size(st.st_size) : st.st_size;
    const int64_t needed = (size / PARTS_MAX / MIB + 1) * MIB, each = needed > PART_BYTES_MIN ? needed : PART_BYTES_MIN;
    if (each > PART_BYTES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "A backup in a bucket can have at most %d GiB",
                         PART_BYTES_MAX / MIB * PARTS_MAX / 1024);
    }
    const int64_t from = (part->number - 1) * each, len = size - from < each ? size - from : each;
    if (from < 0 || len < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no such part");
    }
    part->offset = from;
    json_object_set_new(out, "bytes", json_integer(from + len));
    json_object_set_new(out, "last", json_boolean(from + len == size));
    if (!is_encrypted(in)) {
        return pread(fd, buf_grow(&part->data, (size_t)len), (size_t)len, from) == len
                   ? STATUS_OK
                   : error_set(err, STATUS_DATA_LOSS, "Failed to read the backup's file");
    }
    struct cipher cipher;
    if (cipher_create(json_text(in, "encryption_keys"), json_text(in, "salt"), json_text(in, "name"), &cipher, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return cipher_encrypt(&cipher, fd, st.st_size, from, (size_t)len, &part->data, err);
}

static bool batch_continues(const json_t *in, const json_t *out, int64_t since_ms)
{
    return json_is_true(json_object_get(in, "batch")) && !json_is_true(json_object_get(out, "last")) &&
           time_mono_ms() - since_ms < BATCH_MS;
}

int store_put_part(const json_t *in, json_t *out, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    int64_t number = number_of(in, "number");
    struct buf etags = {0};
    int status;
    do {
        struct store_part part = {.number = number++};
        buf_puts(&etags, etags.len > 0 ? "\n" : "");
        status =
            read_part(in, &part, out, err) == STATUS_OK ? store_of(in)->write(in, &part, &etags, err) : (int)err->code;
        buf_free(&part.data);
    } while (status == STATUS_OK && batch_continues(in, out, since_ms));
    json_object_set_new(out, "etag", json_string(etags.len > 0 ? etags.data : ""));
    buf_free(&etags);
    return status;
}

/* ---- downloads ---- */

/* The caller frees *out, also after an error. */
static int get_range(const json_t *in, int64_t from, int64_t len, struct buf *out, struct error *err)
{
    if (len > 0 && store_of(in)->read(in, from, len, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return (int64_t)out->len == len
               ? STATUS_OK
               : error_set(err, STATUS_DATA_LOSS, "The backup is incomplete, or has changed during the download");
}

static int open_cipher(const json_t *in, struct cipher *out, struct error *err)
{
    struct buf header = {0};
    int status = get_range(in, 0, CIPHER_HEADER_BYTES, &header, err);
    if (status == STATUS_OK) {
        status = cipher_open(json_text(in, "encryption_keys"), (uint8_t *)header.data, json_text(in, "name"), out, err);
    }
    buf_free(&header);
    return status;
}

static int decrypt_part(const json_t *in, int64_t number, bool last, struct buf *data, struct error *err)
{
    struct buf plain = {0};
    struct cipher cipher;
    int status = open_cipher(in, &cipher, err);
    if (status == STATUS_OK) {
        status = cipher_decrypt(&cipher, (uint64_t)(number - 1) * STORE_READ_CHUNKS, data, last, &plain, err);
    }
    buf_free(data);
    *data = plain;
    return status;
}

static int get_part(const json_t *in, int64_t number, json_t *out, struct error *err)
{
    const int64_t each = STORE_READ_BYTES_MAX;
    const int64_t from = (is_encrypted(in) ? CIPHER_HEADER_BYTES : 0) + (number - 1) * each;
    const int64_t left = number_of(in, "size") - from;
    struct buf data = {0};
    int status = get_range(in, from, left < each ? left : each, &data, err);
    if (status == STATUS_OK && is_encrypted(in)) {
        status = decrypt_part(in, number, left <= each, &data, err);
    }
    for (size_t done = 0; status == STATUS_OK && done < data.len;) {
        const ssize_t n = write((int)number_of(in, "fd"), data.data + done, data.len - done);
        status = n >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to write the backup");
        done += n > 0 ? (size_t)n : 0;
    }
    json_object_set_new(out, "last", json_boolean(left <= each));
    buf_free(&data);
    return status;
}

int store_get_part(const json_t *in, json_t *out, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    int64_t number = number_of(in, "number");
    struct statvfs disk;
    do {
        if (get_part(in, number++, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (batch_continues(in, out, since_ms) && fstatvfs((int)number_of(in, "fd"), &disk) == 0 &&
             disk.f_bavail * disk.f_frsize >= BATCH_FREE_BYTES_MIN);
    json_object_set_new(out, "next", json_integer(number));
    return STATUS_OK;
}

/* ---- small objects ---- */

static int upload_whole(const json_t *in, const struct store_part *whole, json_t *out, struct error *err)
{
    if (store_begin(in, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct buf etag = {0};
    json_t *command = json_deep_copy(in);
    json_object_set(command, "upload", json_object_get(out, "upload"));
    int status = store_of(in)->write(command, whole, &etag, err);
    if (status == STATUS_OK) {
        json_object_update_new(command,
                               json_pack("{s:[s], s:I}", "etags", etag.data, "size", (json_int_t)whole->data.len));
        status = store_complete(command, out, err);
    }
    if (status != STATUS_OK) {
        store_abort(command, out, ERROR_IGNORED); /* the first error is the cause */
    }
    json_decref(command);
    buf_free(&etag);
    return status;
}

int store_put_as_upload(const json_t *in, const struct store_part *whole, struct error *err)
{
    json_t *unused = json_object();
    const int status = upload_whole(in, whole, unused, err);
    json_decref(unused);
    return status;
}

int store_put(const json_t *in, json_t *out, struct error *err)
{
    struct store_part whole = {.number = 1};
    const int status =
        read_part(in, &whole, out, err) == STATUS_OK ? store_of(in)->put(in, &whole, err) : (int)err->code;
    buf_free(&whole.data);
    return status;
}

static int decrypt_whole(const json_t *in, struct buf *data, struct error *err)
{
    struct cipher cipher;
    if (data->len < CIPHER_HEADER_BYTES) {
        return error_set(err, STATUS_DATA_LOSS, "The object is incomplete");
    }
    if (cipher_open(json_text(in, "encryption_keys"), (uint8_t *)data->data, json_text(in, "name"), &cipher, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const struct buf chunks = {.data = data->data + CIPHER_HEADER_BYTES, .len = data->len - CIPHER_HEADER_BYTES};
    struct buf plain = {0};
    const int status = cipher_decrypt(&cipher, 0, &chunks, true, &plain, err);
    buf_free(data);
    *data = plain;
    return status;
}

int store_get(const json_t *in, json_t *out, struct error *err)
{
    const int64_t size = number_of(in, "size"), most = is_encrypted(in) ? cipher_encrypted_size(size) : size;
    struct buf data = {0};
    int status = store_of(in)->read(in, 0, most + 1, &data, err);
    if (status == STATUS_OK && (int64_t)data.len > most) {
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The object has more than %" PRId64 " bytes", size);
    }
    if (status == STATUS_OK && is_encrypted(in)) {
        status = decrypt_whole(in, &data, err);
    }
    if (status == STATUS_OK) {
        char *encoded = base64_encode(data.len > 0 ? data.data : "", data.len);
        json_object_set_new(out, "data", json_string(encoded));
        free(encoded);
    }
    buf_free(&data);
    return status;
}

/* ---- tests ---- */

int store_check_key(const json_t *in, json_t *out, struct error *err)
{
    struct buf header = {0};
    struct cipher cipher;
    const int status = get_range(in, 0, CIPHER_HEADER_BYTES, &header, err);
    const bool fits = status == STATUS_OK && cipher_open(json_text(in, "encryption_keys"), (uint8_t *)header.data,
                                                         json_text(in, "name"), &cipher, ERROR_IGNORED) == STATUS_OK;
    json_object_set_new(out, "fits", json_boolean(fits));
    buf_free(&header);
    return status;
}

int store_probe(const json_t *in, json_t *out, struct error *err)
{
    struct store_part part = {.number = 1};
    struct buf copy = {0};
    buf_puts(&part.data, "covey wrote this file to test a backup target. It can be deleted.\n");
    int status = upload_whole(in, &part, out, err) == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to write");
    if (status == STATUS_OK && get_range(in, 0, (int64_t)part.data.len, &copy, err) != STATUS_OK) {
        status = error_prefix(err, "Failed to read");
    }
    if (status == STATUS_OK && !str_eq(copy.data, part.data.data)) {
        status = error_set(err, STATUS_DATA_LOSS, "The target returned other data than was written");
    }
    buf_free(&copy);
    buf_free(&part.data);
    return status;
}
