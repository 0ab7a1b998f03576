/* See disk_digests.h. A digest is a GMAC, which is several times faster than SHA-256. Each copy has a new key that the
 * guest never sees, so the guest cannot write two blocks with the same digest. */
#include "disk_digests.h"

#include <errno.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__DiskDigests Digests;

enum {
    KEY_BYTES = 16,
    DIGEST_BYTES = 16,
    READ_BYTES = 4 << 20, /* for one message */
    MESSAGE_BYTES_MAX = READ_BYTES / DISK_BLOCK_BYTES * DIGEST_BYTES,
};

struct disk_digests {
    struct rpc_call *call;
    EVP_CIPHER_CTX *hasher;
    struct arena arena; /* of the last message */
    struct byte_range range;
    const uint8_t *digests; /* of the blocks of that range */
    int64_t received_bytes;
};

static EVP_CIPHER_CTX *create_hasher(const uint8_t *key, struct error *err)
{
    EVP_CIPHER_CTX *hasher = EVP_CIPHER_CTX_new();
    if (hasher == NULL || EVP_EncryptInit_ex(hasher, EVP_aes_128_gcm(), NULL, key, NULL) != 1) {
        EVP_CIPHER_CTX_free(hasher);
        error_set(err, STATUS_INTERNAL, "Failed to set up AES-GCM");
        return NULL;
    }
    return hasher;
}

static bool digest_block(EVP_CIPHER_CTX *hasher, const uint8_t *block, size_t length, uint8_t out[DIGEST_BYTES])
{
    static const uint8_t nonce[12];
    int unused = 0;
    return EVP_EncryptInit_ex(hasher, NULL, NULL, NULL, nonce) == 1 &&
           EVP_EncryptUpdate(hasher, NULL, &unused, block, (int)length) == 1 &&
           EVP_EncryptFinal_ex(hasher, out, &unused) == 1 &&
           EVP_CIPHER_CTX_ctrl(hasher, EVP_CTRL_GCM_GET_TAG, DIGEST_BYTES, out) == 1;
}

/* ---- the source ---- */

struct disk_digests *disk_digests__open(struct rpc_channel *channel, const Covey__Internal__V1__DiskFrame *first,
                                        struct error *err)
{
    Covey__Internal__V1__DigestDiskRequest request = COVEY__INTERNAL__V1__DIGEST_DISK_REQUEST__INIT;
    uint8_t key[KEY_BYTES];
    if (RAND_bytes(key, sizeof key) != 1) {
        error_set(err, STATUS_INTERNAL, "Failed to generate a key");
        return NULL;
    }
    request.machine = first->machine;
    request.disk = first->disk;
    request.key = (ProtobufCBinaryData){sizeof key, key};
    struct disk_digests *digests = xcalloc(1, sizeof *digests);
    arena_init(&digests->arena);
    digests->hasher = create_hasher(key, err);
    if (digests->hasher != NULL) {
        digests->call = rpc_open(channel, "covey.internal.v1.MachineStreams", "DigestDisk", &request.base,
                                 &(struct rpc_options){.timeout_ms = -1}, err);
    }
    if (digests->call == NULL) {
        disk_digests__destroy(digests);
        return NULL;
    }
    return digests;
}

static int receive_range(struct disk_digests *digests, struct error *err)
{
    ProtobufCMessage *message = NULL;
    arena_clear(&digests->arena);
    struct error why = ERROR_INIT;
    const int status = rpc_recv(digests->call, &message, &digests->arena, &why);
    if (status == STATUS_OUT_OF_RANGE) {
        digests->range = (struct byte_range){INT64_MAX, INT64_MAX};
        return rpc_status(digests->call, err);
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    const Digests *next = (const Digests *)message;
    const size_t bytes = next->digests.len;
    if (next->offset < digests->range.end || next->offset > INT64_MAX - READ_BYTES ||
        next->offset % DISK_BLOCK_BYTES != 0 || bytes == 0 || bytes > MESSAGE_BYTES_MAX || bytes % DIGEST_BYTES != 0) {
        return error_set(err, STATUS_DATA_LOSS, "The target has sent invalid digests");
    }
    digests->range =
        (struct byte_range){next->offset, next->offset + (int64_t)(bytes / DIGEST_BYTES) * DISK_BLOCK_BYTES};
    digests->digests = next->digests.data;
    digests->received_bytes += (int64_t)bytes;
    return STATUS_OK;
}

int disk_digests__advance(struct disk_digests *digests, int64_t position, struct byte_range *out, struct error *err)
{
    while (digests->range.end <= position) {
        if (receive_range(digests, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *out = digests->range;
    return STATUS_OK;
}

bool disk_digests__match(struct disk_digests *digests, int64_t offset, const uint8_t *block, size_t length)
{
    uint8_t ours[DIGEST_BYTES];
    covey_assert(offset >= digests->range.start && offset < digests->range.end && offset % DISK_BLOCK_BYTES == 0);
    const uint8_t *theirs = digests->digests + (offset - digests->range.start) / DISK_BLOCK_BYTES * DIGEST_BYTES;
    return digest_block(digests->hasher, block, length, ours) && memcmp(ours, theirs, DIGEST_BYTES) == 0;
}

int64_t disk_digests__received_bytes(const struct disk_digests *digests)
{
    return digests->received_bytes;
}

void disk_digests__cancel(struct disk_digests *digests)
{
    if (digests != NULL && digests->call != NULL) {
        rpc_cancel(digests->call);
    }
}

void disk_digests__destroy(struct disk_digests *digests)
{
    if (digests == NULL) {
        return;
    }
    if (digests->call != NULL) {
        rpc_cancel(digests->call);
        rpc_call_unref(digests->call);
    }
    EVP_CIPHER_CTX_free(digests->hasher);
    arena_clear(&digests->arena);
    free(digests);
}

/* ---- the target ---- */

struct digester {
    struct rpc_call *call;
    int file;
    EVP_CIPHER_CTX *hasher;
    uint8_t *data;
};

static int send_range(const struct digester *digester, int64_t offset, size_t length, struct error *err)
{
    uint8_t digests[MESSAGE_BYTES_MAX];
    Digests message = COVEY__INTERNAL__V1__DISK_DIGESTS__INIT;
    message.offset = offset;
    message.digests.data = digests;
    if (!direct_io__read(digester->file, digester->data, length, offset)) {
        return error_errno(err, errno, "The target failed to read it");
    }
    for (size_t at = 0; at < length; at += DISK_BLOCK_BYTES, message.digests.len += DIGEST_BYTES) {
        const size_t bytes = length - at < DISK_BLOCK_BYTES ? length - at : DISK_BLOCK_BYTES;
        if (!digest_block(digester->hasher, digester->data + at, bytes, digests + message.digests.len)) {
            return error_set(err, STATUS_INTERNAL, "Failed to compute a digest");
        }
    }
    return rpc_send(digester->call, &message.base, err);
}

static int send_ranges(const struct digester *digester, struct error *err)
{
    const int64_t size = lseek(digester->file, 0, SEEK_END);
    for (struct byte_range data = {0}; data.end != size;) {
        if (size < 0 || !direct_io__find_data(digester->file, data.end, size, &data)) {
            return error_errno(err, errno, "The target failed to find its data");
        }
        for (int64_t at = data.start; at < data.end; at += READ_BYTES) {
            if (send_range(digester, at, (size_t)(data.end - at < READ_BYTES ? data.end - at : READ_BYTES), err) !=
                STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

int disk_digests__serve(struct rpc_call *call, int file, ProtobufCBinaryData key, struct error *err)
{
    if (key.len != KEY_BYTES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The key of the digests must have %d bytes", KEY_BYTES);
    }
    struct digester digester = {.call = call, .file = file, .hasher = create_hasher(key.data, err)};
    if (digester.hasher == NULL) {
        return (int)err->code;
    }
    digester.data = direct_io__allocate(READ_BYTES);
    const int status = send_ranges(&digester, err);
    direct_io__free(digester.data, READ_BYTES);
    EVP_CIPHER_CTX_free(digester.hasher);
    return status;
}
