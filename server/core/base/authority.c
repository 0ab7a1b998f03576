/* See authority.h. */
#include "authority.h"

#include "proto/core/cert.h"

#include "proto/core/time_units.h"
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    FILE_MAX = 4 << 20,
    RECHECK_MS = 1000,
    KNOWN_MAX = 4096, /* cached verdicts; open streams are checked every second, so few may share a slot */
};

struct stamp { /* identifies a version of a file; all zeros if the file is missing */
    struct timespec time;
    ino_t inode;
    off_t size;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `state` */
static struct {
    bool present, usable;
    int64_t next_check_ms; /* when the files are checked again */
    struct stamp stamps[2];
    X509 *authority;
    X509_CRL *revoked; /* NULL without a revocation list */
    struct {
        char fingerprint[FINGERPRINT_SIZE];
        int64_t from, until; /* unix seconds */
        enum authority_verdict verdict;
    } known[KNOWN_MAX];
} state;

static struct stamp stamp_of(const char *path)
{
    struct stat st;
    return stat(path, &st) == 0 ? (struct stamp){st.st_mtim, st.st_ino, st.st_size} : (struct stamp){0};
}

static BIO *open_text(const char *path, struct buf *text, struct error *err)
{
    return file_read(path, FILE_MAX, text, err) == STATUS_OK && text->data != NULL
               ? BIO_new_mem_buf(text->data, (int)text->len)
               : NULL;
}

/* The caller holds the lock. If the authority did not sign the revocation list, no client is trusted by its signature.
 */
static void load_files(const char *const paths[2])
{
    struct buf text = {0}, list = {0};
    struct error err = ERROR_INIT;
    const char *why = "server.ca has no PEM certificate";
    X509_free(state.authority);
    X509_CRL_free(state.revoked);
    state.authority = NULL;
    state.revoked = NULL;
    memset(state.known, 0, sizeof state.known);
    state.present = state.stamps[0].inode != 0;
    BIO *in = state.present ? open_text(paths[0], &text, &err) : NULL;
    state.authority = in != NULL ? PEM_read_bio_X509(in, NULL, NULL, NULL) : NULL;
    BIO_free(in);
    state.usable = state.authority != NULL;
    if (state.usable && state.stamps[1].inode != 0) {
        in = open_text(paths[1], &list, &err);
        state.revoked = in != NULL ? PEM_read_bio_X509_CRL(in, NULL, NULL, NULL) : NULL;
        BIO_free(in);
        state.usable = state.revoked != NULL && X509_CRL_verify(state.revoked, X509_get0_pubkey(state.authority)) == 1;
        why = state.revoked == NULL ? "ca.crl has no PEM revocation list" : "ca.crl is not signed by server.ca";
    }
    if (state.present && !state.usable) {
        log_warn("authority.unusable", "text=\"No client is trusted by its signature\" error=\"%s\"",
                 err.code != STATUS_OK ? err.text : why);
    }
    buf_free(&text);
    buf_free(&list);
}

/* The caller holds the lock. */
static void reload_if_changed(const char *dir)
{
    const int64_t now = time_mono_ms();
    if (now < state.next_check_ms) {
        return;
    }
    state.next_check_ms = now + RECHECK_MS;
    char *paths[2] = {xasprintf("%s/server.ca", dir), xasprintf("%s/ca.crl", dir)};
    const struct stamp stamps[2] = {stamp_of(paths[0]), stamp_of(paths[1])};
    if (memcmp(stamps, state.stamps, sizeof stamps) != 0) {
        memcpy(state.stamps, stamps, sizeof stamps);
        load_files((const char *const *)paths);
    }
    free(paths[0]);
    free(paths[1]);
}

/* The caller holds the lock. */
static enum authority_verdict verify_certificate(const char *pem)
{
    BIO *in = BIO_new_mem_buf(pem, -1);
    X509 *cert = in != NULL ? PEM_read_bio_X509(in, NULL, NULL, NULL) : NULL;
    X509_REVOKED *entry = NULL;
    enum authority_verdict verdict = AUTHORITY_FOREIGN;
    if (cert != NULL && X509_check_issued(state.authority, cert) == X509_V_OK &&
        X509_verify(cert, X509_get0_pubkey(state.authority)) == 1) {
        const bool revoked = state.revoked != NULL && X509_CRL_get0_by_cert(state.revoked, &entry, cert) == 1;
        verdict = revoked ? AUTHORITY_REVOKED : AUTHORITY_SIGNED;
    }
    X509_free(cert);
    BIO_free(in);
    return verdict;
}

enum authority_verdict authority_judge(const char *dir, const char *fingerprint, const char *pem)
{
    enum authority_verdict verdict = AUTHORITY_NONE;
    const int64_t now = time_unix_ns() / NS_PER_S;
    uint8_t hash[2] = {0};
    char prefix[2 * sizeof hash + 1];
    snprintf(prefix, sizeof prefix, "%.4s", fingerprint);
    pthread_mutex_lock(&lock);
    reload_if_changed(dir);
    if (state.present && !state.usable) {
        verdict = AUTHORITY_FOREIGN;
    } else if (state.present && hex_decode(prefix, hash, sizeof hash) == 0) {
        const size_t place = (size_t)(hash[0] << 8 | hash[1]) % KNOWN_MAX;
        if (strcmp(state.known[place].fingerprint, fingerprint) != 0 && pem != NULL &&
            cert_dates(pem, &state.known[place].from, &state.known[place].until, ERROR_IGNORED) == STATUS_OK) {
            state.known[place].verdict = verify_certificate(pem);
            snprintf(state.known[place].fingerprint, FINGERPRINT_SIZE, "%s", fingerprint);
        }
        if (strcmp(state.known[place].fingerprint, fingerprint) == 0) {
            const bool valid = now >= state.known[place].from && now <= state.known[place].until;
            verdict = state.known[place].verdict == AUTHORITY_SIGNED && !valid ? AUTHORITY_FOREIGN
                                                                               : state.known[place].verdict;
        }
    }
    pthread_mutex_unlock(&lock);
    return verdict;
}
