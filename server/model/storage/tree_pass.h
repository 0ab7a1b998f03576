/* The passes in which a volume's files are cloned one by one. The daemon passes these numbers to covey-archive. */
#ifndef COVEY_SERVER_MODEL_TREE_PASS_H
#define COVEY_SERVER_MODEL_TREE_PASS_H

/* A volume that is in use takes two passes. Both get the same baseline (unchanged.h), from before the first. */
enum tree_pass {
    TREE_ONLY_PASS,  /* nothing changes the volume */
    TREE_FIRST_PASS, /* may leave the files that are not settled wrong */
    TREE_LAST_PASS,  /* skips those that are; the writers are paused */
};

#endif
