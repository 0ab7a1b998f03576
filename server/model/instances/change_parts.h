/* The parts of an instance's configuration that its host applies. They are bits of a set, which is stored and sent
 * between members, so the numbers never change. */
#ifndef COVEY_SERVER_MODEL_CHANGE_PARTS_H
#define COVEY_SERVER_MODEL_CHANGE_PARTS_H

/* In the order in which they are applied: the growth of a disk cannot be undone. */
enum change_part {
    CHANGE_LIMITS = 1, /* also kernel modules, health checks and the UID/GID map of the next start */
    CHANGE_DEVICES = 2,
    CHANGE_SIZE = 4,          /* of the root disk */
    CHANGE_SHRINK = 8,        /* accompanies CHANGE_SIZE if the root disk may become smaller; hosts ignore it */
    CHANGE_GUEST_SOCKET = 16, /* accompanies CHANGE_DEVICES if a host has missed a change of security.devlxd */
};

/* Limits and devices are applied one by one, and are named by their keys and names. This names the root's size. */
#define CHANGE_SIZE_NAME "size"

#endif
