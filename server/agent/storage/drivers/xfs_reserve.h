/* XFS needs free blocks even for a rename, and has none that only root may use. A volume is renamed before it is
 * removed, so a full pool could never be emptied. The kernel keeps a reserve for metadata, of which such a rename
 * borrows a part. So does the update of a replica that frees space. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_XFS_RESERVE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_XFS_RESERVE_H

/* Like rename(), for a directory. Returns 0 or an errno. */
int xfs_reserve__rename(const char *from, const char *to);

/* For a pool on covey's own XFS that has free space: gives the reserve its size, unless a part is lent. */
void xfs_reserve__fill(const char *pool);

struct xfs_loan {
    struct xfs_loan *next;
    int directory;
    unsigned long long device;
};
/* Makes up to half of that reserve free space. After true, `loan` must stay valid until xfs_reserve__recall(). */
bool xfs_reserve__lend(const char *pool, struct xfs_loan *loan);
void xfs_reserve__recall(struct xfs_loan *loan);

/* Whether a loan lasts in the file system of this directory. */
bool xfs_reserve__is_lent(const char *path);

#endif
