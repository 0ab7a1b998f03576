/* The state of one run of `covey admin selftest`. The main thread owns it. While guests are checked in parallel, each
 * thread writes only its own guest, and reads only the fields of others that an earlier phase has set. */
#ifndef COVEY_CLI_SELFTEST_SELFTEST_H
#define COVEY_CLI_SELFTEST_SELFTEST_H

#include "client/cli/core/cli.h"

#include <stdatomic.h>

/* The key, or the property of an image, that marks an object as a run's. Its value is the run's ID. */
#define SELFTEST_MARK "user.selftest.run"
#define SELFTEST_PREFIX "selftest-" /* of the names of projects and instances; the ID follows */

enum { SELFTEST_ID_BYTES = 4 };

/* Where results are merged, the later outcome counts. */
enum selftest_outcome { OUTCOME_NOT_CHECKED, OUTCOME_PASSED, OUTCOME_FAILED, OUTCOME_COUNT };
enum selftest_check { CHECK_BOOT, CHECK_STORAGE, CHECK_NETWORK, CHECK_TRAFFIC, CHECK_MOVE, CHECK_COUNT };
enum selftest_kind { GUEST_CONTAINER, GUEST_MACHINE, GUEST_KINDS };

struct selftest_result {
    enum selftest_outcome outcome;
    const char *detail; /* NULL until the check has had its turn */
};

struct selftest_member {
    const char *name;
    const char *obstacle; /* why nothing can be checked there, or NULL */
    const char *facts;    /* lines for the report, or NULL */
    bool runs_machines;
};

struct selftest_guest {
    struct selftest *test;
    struct arena arena; /* has the texts below */
    enum selftest_kind kind;
    const char *name;
    const struct selftest_member *home;
    const struct selftest_member *location; /* NULL unless the guest is known to work there */
    const char *boot_id, *cpu;
    const char *checksum; /* of the guest's data file; NULL if there is none */
    const char *address;  /* IPv4; NULL unless the network check has passed */
    struct selftest_result results[CHECK_COUNT];
};

struct selftest_network {
    const char *description;
    json_t *nic;         /* NULL if there is no usable network; the description then says why */
    const char *gateway; /* NULL unless covey serves DHCP */
    const char *domain;  /* NULL unless covey's DNS server resolves the instances' names */
    bool spans_members, has_acls;
};

struct selftest_image {
    const char *path, *fingerprint;
    struct selftest_result problem; /* the result of the boots, if there is no fingerprint */
};

struct selftest {
    struct cli *cli;
    struct covey_client *client;
    struct arena arena;
    int64_t step_ms; /* the time limit of a boot, a move or a command */
    char id[2 * SELFTEST_ID_BYTES + 1];
    const char *project;
    bool clustered;
    const char *pool, *pool_driver; /* NULL if there is no usable pool; the description then says why */
    const char *pool_description;
    struct selftest_network network;
    struct selftest_member *members;
    size_t member_count;
    struct selftest_image images[GUEST_KINDS];
    const char *directory; /* for building images, or NULL */
    int directory_lock;
    struct selftest_guest *guests; /* GUEST_KINDS for each member */
    size_t guest_count;
    struct thread_group keeper;
    atomic_bool keeper_stops;
    struct selftest_result leftovers, cleanup;
};

/* ---- calls.c: any thread ---- */

/* Ends the checks early, but not the cleanup. The first reason stays: a signal's number, or SELFTEST_DISPLACED. */
enum { SELFTEST_DISPLACED = -1 }; /* another client is deleting the project */
void selftest__interrupt(int reason);
int selftest__interruption(void); /* 0 if there is none */
/* Pauses before another attempt. Returns false instead if the deadline has passed, or the run is interrupted. */
bool selftest__pause(int64_t deadline_ms);
void selftest__release_json(json_t **value); /* for AUTO */
/* Waits for an operation, at most for one step. If `interruptible`, an interruption ends the wait but not the
 * operation. `final` may be NULL. */
int selftest__wait(const struct selftest *test, const json_t *operation, bool interruptible, json_t **final,
                   struct error *err);
/* Calls a method that returns an operation, and waits for it. Consumes the request. */
int selftest__operate(const struct selftest *test, const char *method, json_t *request, bool interruptible,
                      struct error *err);
/* Runs a shell script in the guest, with `argument` as $1. *output is in the guest's arena, without a final newline.
 * An exit status other than 0 is an error with the script's messages. */
int selftest__run_script(struct selftest_guest *guest, const char *script, const char *argument, const char **output,
                         struct error *err);

/* ---- survey.c ---- */

/* Finds the members, the pool and the network. Changes nothing. */
int selftest__survey(struct selftest *test, struct error *err);

/* ---- images.c ---- */

/* Sets the image's path, or its problem. */
void selftest__build_image(struct selftest *test, enum selftest_kind kind);
/* Sets the fingerprint of an image that has a path, or its problem. */
void selftest__upload_image(struct selftest *test, enum selftest_kind kind);
/* Deletes this run's build directory, and those that killed runs have left on this host. */
int selftest__remove_directories(struct selftest *test, struct error *err);

/* ---- project.c ---- */

/* Removes the projects of runs that have ended, and sets test->leftovers if there were any. */
void selftest__remove_leftovers(struct selftest *test);
/* Call selftest__close_project() afterwards, also after an error. */
int selftest__open_project(struct selftest *test, struct error *err);
/* Removes everything that the run has created in the cluster. */
int selftest__close_project(struct selftest *test, bool was_opened, struct error *err);

/* ---- checks.c ---- */

/* Runs the checks of all guests that have no results yet. */
void selftest__check_guests(struct selftest *test);

/* ---- report.c ---- */

extern const char *const selftest__kind_names[GUEST_KINDS];
/* Shows a line of progress on standard error, unless the command is quiet. Any thread. */
void selftest__progress(const struct selftest *test, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Stores a result and shows it. A failure after an interruption proves nothing, and is dropped. */
void selftest__record(struct selftest_guest *guest, enum selftest_check check, enum selftest_outcome outcome,
                      const char *detail);
/* Prints the report, and counts the guests' results and any failure to remove something. */
void selftest__report(const struct selftest *test, size_t counts[OUTCOME_COUNT]);

#endif
