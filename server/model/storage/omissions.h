/* The kinds of metadata that a copy has left out although its source had them. Members and helper programs exchange
 * the bits. The API shows the words, and rows and backup targets store them. Pure. */
#ifndef COVEY_SERVER_MODEL_OMISSIONS_H
#define COVEY_SERVER_MODEL_OMISSIONS_H

#include "proto/core/core.h"

enum omission {
    OMITTED_LABELS = 1 << 0,     /* "security-labels": of the host's security policy, such as security.selinux */
    OMITTED_ATTRIBUTES = 1 << 1, /* "privileged-attributes": trusted.* and security.*, such as security.NTACL */
    OMITTED_FLAGS = 1 << 2,      /* "file-flags": those of chattr */
    OMITTED_DEVICES = 1 << 3,    /* "device-nodes" */
};

/* Returns the words for these bits, separated by commas, or "". A word has only lowercase letters and "-". */
const char *omissions_words(unsigned omitted, struct arena *arena);
/* Returns them as the object of a sentence, such as "device nodes". */
const char *omissions_describe(unsigned omitted, struct arena *arena);
/* Returns a sentence that explains the bits to a user, such as "The import has left out device nodes." */
const char *omissions_explain(const char *subject, unsigned omitted, struct arena *arena);

#endif
