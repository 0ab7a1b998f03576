/* Each member's part: keeps and presents the certificate, and answers HTTP-01 challenges. See acme.h. */
#include "acme.h"

#include "proto/core/program.h"
#include "server/core/base/identity.h"
#include "server/core/listener/bind_address.h"
#include "server/model/keys/acme_rules.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 256 << 10 };

/* ---- the certificate ---- */

static pthread_mutex_t installing = PTHREAD_MUTEX_INITIALIZER;

/* The chain and the key are in one file, so that they change together. The gateway reads it too. */
static char *certificate_path(void)
{
    return xasprintf("%s/acme.pem", the_daemon->dir);
}

void acme__load_certificate(void)
{
    char *path = certificate_path();
    struct error err = ERROR_INIT;
    struct buf content = {0};
    if (access(path, F_OK) == 0 && (file_read(path, FILE_BYTES_MAX, &content, &err) != STATUS_OK ||
                                    identity_set_named(content.len > 0 ? content.data : "", &err) != STATUS_OK)) {
        log_warn("acme.load", "error=\"%s\"", err.text); /* the next leader or renewal replaces the file */
    }
    buf_free(&content);
    free(path);
}

void acme__remove_certificate(void)
{
    char *path = certificate_path();
    pthread_mutex_lock(&installing);
    if (unlink(path) != 0 && errno != ENOENT) {
        log_warn("acme.remove", "error=\"%s\"", strerror(errno));
    }
    identity_set_named(NULL, ERROR_IGNORED); /* cannot fail */
    pthread_mutex_unlock(&installing);
    free(path);
}

int acme__install_certificate(struct rpc_call *call, const Covey__Internal__V1__InstallAcmeCertificateRequest *request,
                              Covey__V1__Empty **response, struct error *err, void *ud)
{
    const char *pem = arena_printf(rpc_arena(call), "%s\n%s", request->certificate, request->key);
    struct acme_settings settings;
    char *path = certificate_path();
    pthread_mutex_lock(&installing);
    acme__settings(&settings, rpc_arena(call));
    /* The member would remove the file again, or never, depending on which change it has missed. */
    int status = settings.domains[0] == NULL
                     ? error_set(err, STATUS_FAILED_PRECONDITION, "The member has not received acme.domain")
                     : identity_set_named(pem, err);
    if (status == STATUS_OK) {
        status = file_write_atomic(path, pem, strlen(pem), 0600, err);
    }
    pthread_mutex_unlock(&installing);
    free(path);
    return status;
}

/* ---- challenges ---- */

static struct {
    pthread_mutex_t lock; /* protects the rest */
    char *thumbprint;     /* NULL between orders */
    int64_t until_ms;
    pid_t helper; /* or 0 */
    int lifeline; /* the helper's standard input */
} challenges = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void stop_helper(void)
{
    if (challenges.helper > 0) {
        close(challenges.lifeline);
        kill(challenges.helper, SIGKILL);
        waitpid(challenges.helper, NULL, 0);
        challenges.helper = 0;
    }
}

static int spawn_helper(const char *path, int listener, struct arena *arena, struct error *err)
{
    int lifeline[2];
    if (pipe2(lifeline, O_CLOEXEC) != 0) {
        return error_errno(err, errno, "Cannot create a pipe");
    }
    const char *const argv[] = {path, challenges.thumbprint, arena_printf(arena, "%d", ACME_ORDER_MS), NULL};
    const int fds[] = {lifeline[0], PROGRAM_FD_NULL, PROGRAM_FD_INHERIT, listener};
    const struct program program = {.path = path, .argv = argv, .fds = fds, .fd_count = countof(fds)};
    const int failure = program_start(&program, &challenges.helper);
    close(lifeline[0]);
    challenges.lifeline = lifeline[1];
    if (failure != 0) {
        close(lifeline[1]);
        challenges.helper = 0;
        return error_errno(err, failure, "Cannot start %s", path);
    }
    return STATUS_OK;
}

static int start_helper(const char *address, struct arena *arena, struct error *err)
{
    char *path = program_find("covey-acme-http", err);
    if (path == NULL) {
        return (int)err->code;
    }
    struct bind_failure why = {0};
    const int listener = bind_address(address, "", &why);
    const int status = listener >= 0 ? spawn_helper(path, listener, arena, err)
                                     : error_set(err, STATUS_FAILED_PRECONDITION, "Cannot answer challenges on %s: %s",
                                                 address, why.reason);
    if (listener >= 0) {
        close(listener);
    }
    free(path);
    return status;
}

int acme__set_challenges(struct rpc_call *call, const Covey__Internal__V1__ServeAcmeChallengesRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    const bool answers = acme_token_valid(request->thumbprint);
    pthread_mutex_lock(&challenges.lock);
    stop_helper();
    free(challenges.thumbprint);
    challenges.thumbprint = answers ? xstrdup(request->thumbprint) : NULL;
    challenges.until_ms = time_mono_ms() + ACME_ORDER_MS;
    const int status = answers ? start_helper(request->address, rpc_arena(call), err) : STATUS_OK;
    pthread_mutex_unlock(&challenges.lock);
    return status;
}

int acme__answer_challenge(struct rpc_call *call, const Covey__V1__AcmeChallenge *request,
                           Covey__V1__AcmeAnswer **response, struct error *err, void *ud)
{
    char *text = NULL;
    pthread_mutex_lock(&challenges.lock);
    if (challenges.thumbprint != NULL && time_mono_ms() < challenges.until_ms && acme_token_valid(request->token)) {
        text = arena_printf(rpc_arena(call), "%s.%s", request->token, challenges.thumbprint);
    }
    pthread_mutex_unlock(&challenges.lock);
    if (text == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "not found");
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__v1__acme_answer__init(*response);
    (*response)->text = text;
    return STATUS_OK;
}
