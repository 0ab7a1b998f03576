/* See tsig.h. */
#include "tsig.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { TIME_BYTES = 6, TAIL_BYTES_MIN = 4 };

static const struct {
    const char *name, *digest;
} algorithms[TSIG_ALGORITHM_COUNT] = {
    {"hmac-sha256", "SHA256"}, {"hmac-sha512", "SHA512"}, {"hmac-sha384", "SHA384"},
    {"hmac-sha224", "SHA224"}, {"hmac-sha1", "SHA1"},     {"hmac-md5.sig-alg.reg.int", "MD5"},
};

/* Returns the size of the MAC, or 0 for an unknown algorithm. */
static size_t compute_mac(const struct tsig_key *key, const struct dns_name *algorithm, const struct buf *input,
                          uint8_t mac[TSIG_MAC_BYTES_MAX])
{
    for (size_t i = 0; i < countof(algorithms); i++) {
        struct dns_name name;
        size_t size = 0;
        if (dns_name_parse(algorithms[i].name, &name) && dns_name_compare(&name, algorithm) == 0 &&
            EVP_Q_mac(NULL, "HMAC", NULL, algorithms[i].digest, NULL, key->secret, key->size,
                      (const uint8_t *)input->data, input->len, mac, TSIG_MAC_BYTES_MAX, &size) != NULL) {
            return size;
        }
    }
    return 0;
}

static void put_time(struct buf *out, int64_t time_s)
{
    ldns_write_uint64_as_uint48(buf_grow(out, TIME_BYTES), (uint64_t)time_s);
}

/* The start of a TSIG record: name, type unless it is omitted, class and TTL. */
static void put_start(struct buf *out, const struct tsig_key *key, bool with_type)
{
    buf_add(out, key->name.bytes, key->name.size);
    if (with_type) {
        dns_put16(out, LDNS_RR_TYPE_TSIG);
    }
    dns_put16(out, LDNS_RR_CLASS_ANY);
    dns_put32(out, 0);
}

bool tsig_read(const uint8_t *message, size_t start, size_t end, struct tsig_signature *out)
{
    size_t at = start;
    if (!dns_name_read(message, end, &at, &out->algorithm) || at + TIME_BYTES + 4 > end) {
        return false;
    }
    out->time_s = (int64_t)ldns_read_uint16(message + at) << 32 | ldns_read_uint32(message + at + 2);
    out->fudge_s = ldns_read_uint16(message + at + TIME_BYTES);
    out->mac_size = ldns_read_uint16(message + at + TIME_BYTES + 2);
    out->mac = message + at + TIME_BYTES + 4;
    at += TIME_BYTES + 4 + out->mac_size;
    if (at + 2 + TAIL_BYTES_MIN > end) {
        return false;
    }
    out->original_id = ldns_read_uint16(message + at);
    out->tail = message + at + 2;
    out->tail_size = end - at - 2;
    return out->tail_size == TAIL_BYTES_MIN + (size_t)ldns_read_uint16(out->tail + 2);
}

bool tsig_verify(const struct tsig_key *key, const uint8_t *message, const struct tsig_signature *signature)
{
    if (dns_name_compare(&key->name, &signature->key_name) != 0) {
        return false;
    }
    struct buf input = {0};
    buf_add(&input, message, signature->signed_size);
    ldns_write_uint16(input.data, signature->original_id);
    ldns_write_uint16(input.data + LDNS_ARCOUNT_OFF, (uint16_t)(LDNS_ARCOUNT(message) - 1));
    put_start(&input, key, false);
    buf_add(&input, signature->algorithm.bytes, signature->algorithm.size);
    put_time(&input, signature->time_s);
    dns_put16(&input, signature->fudge_s);
    buf_add(&input, signature->tail, signature->tail_size);
    uint8_t mac[TSIG_MAC_BYTES_MAX];
    const size_t size = compute_mac(key, &signature->algorithm, &input, mac);
    buf_free(&input);
    return size != 0 && size == signature->mac_size && CRYPTO_memcmp(mac, signature->mac, size) == 0;
}

bool tsig_is_timely(const struct tsig_signature *signature, int64_t now_s)
{
    return llabs(now_s - signature->time_s) <= signature->fudge_s;
}

void tsig_begin_request(struct tsig_signer *signer, const struct tsig_key *key, unsigned algorithm)
{
    covey_assert(algorithm < TSIG_ALGORITHM_COUNT);
    *signer = (struct tsig_signer){.key = key, .refused_time_s = -1};
    dns_name_parse(algorithms[algorithm].name, &signer->algorithm);
}

void tsig_begin_response(struct tsig_signer *signer, const struct tsig_key *key, const struct tsig_signature *request,
                         int64_t now_s)
{
    covey_assert(request->mac_size <= sizeof signer->mac);
    *signer = (struct tsig_signer){.key = key,
                                   .algorithm = request->algorithm,
                                   .mac_size = request->mac_size,
                                   .refused_time_s = tsig_is_timely(request, now_s) ? -1 : request->time_s};
    memcpy(signer->mac, request->mac, request->mac_size);
}

/* A BADTIME error repeats the request's time, so that its sender accepts the signature, and adds the server's. */
static void put_timers(struct buf *out, const struct tsig_signer *signer, int64_t now_s)
{
    put_time(out, signer->refused_time_s >= 0 ? signer->refused_time_s : now_s);
    dns_put16(out, TSIG_FUDGE_S);
}

static void put_tail(struct buf *out, const struct tsig_signer *signer, int64_t now_s)
{
    const bool refused = signer->refused_time_s >= 0;
    dns_put16(out, refused ? TSIG_BADTIME : 0);
    dns_put16(out, refused ? TIME_BYTES : 0);
    if (refused) {
        put_time(out, now_s);
    }
}

static void advance_mac(struct tsig_signer *signer, const struct buf *message, int64_t now_s)
{
    struct buf input = {0};
    if (signer->mac_size != 0) {
        dns_put16(&input, signer->mac_size);
        buf_add(&input, signer->mac, signer->mac_size);
    }
    buf_add(&input, message->data, message->len);
    if (signer->continues) {
        put_timers(&input, signer, now_s);
    } else {
        put_start(&input, signer->key, false);
        buf_add(&input, signer->algorithm.bytes, signer->algorithm.size);
        put_timers(&input, signer, now_s);
        put_tail(&input, signer, now_s);
    }
    signer->mac_size = compute_mac(signer->key, &signer->algorithm, &input, signer->mac);
    signer->continues = true;
    buf_free(&input);
}

void tsig_sign(struct tsig_signer *signer, struct buf *message, int64_t now_s)
{
    advance_mac(signer, message, now_s);
    struct buf data = {0};
    buf_add(&data, signer->algorithm.bytes, signer->algorithm.size);
    put_timers(&data, signer, now_s);
    dns_put16(&data, signer->mac_size);
    buf_add(&data, signer->mac, signer->mac_size);
    dns_put16(&data, ldns_read_uint16(message->data));
    put_tail(&data, signer, now_s);
    put_start(message, signer->key, true);
    dns_put16(message, data.len);
    buf_add(message, data.data, data.len);
    ldns_write_uint16(message->data + LDNS_ARCOUNT_OFF, (uint16_t)(LDNS_ARCOUNT(message->data) + 1));
    buf_free(&data);
}
