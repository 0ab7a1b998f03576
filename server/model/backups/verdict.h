/* The result of the verifications for one backup. Pure. */
#ifndef COVEY_SERVER_MODEL_VERDICT_H
#define COVEY_SERVER_MODEL_VERDICT_H

enum verdict_kind {
    VERDICT_NOT_CHECKED, /* says nothing about the backup, and permits neither a repair nor a deletion */
    VERDICT_GOOD,        /* all of it was read and found right */
    VERDICT_DAMAGED,     /* bytes were read and found wrong, or are proven missing */
};

struct verdict {
    enum verdict_kind kind;
    const char *reason; /* never NULL; "" for a good backup */
    bool failed;        /* not checked, because a verification has tried and could not read the backup */
    bool attempted;     /* a verification has looked at the backup */
};

static inline const char *verdict_name(enum verdict_kind kind)
{
    static const char *const names[] = {"unchecked", "good", "damaged"};
    return names[kind];
}

#endif
