/* The kinds of stored operations. Databases store these numbers, so a number is never changed or reused. A duplicate
 * does not compile. */
#ifndef COVEY_SERVER_OPERATIONS_KINDS_H
#define COVEY_SERVER_OPERATIONS_KINDS_H

#define OPERATION_KINDS(KIND)                                                                                          \
    KIND(KIND_BOOTSTRAP, 1)                                                                                            \
    KIND(KIND_JOIN, 2)                                                                                                 \
    KIND(KIND_JOIN_TOKEN, 3)                                                                                           \
    KIND(KIND_CLIENT_TOKEN, 4)                                                                                         \
    KIND(KIND_CREATE, 20)                                                                                              \
    KIND(KIND_START, 21)                                                                                               \
    KIND(KIND_STOP, 22)                                                                                                \
    KIND(KIND_RESTART, 23)                                                                                             \
    KIND(KIND_FREEZE, 24)                                                                                              \
    KIND(KIND_UNFREEZE, 25)                                                                                            \
    KIND(KIND_UPDATE, 26)                                                                                              \
    KIND(KIND_RENAME, 27)                                                                                              \
    KIND(KIND_DELETE, 28)                                                                                              \
    KIND(KIND_EXEC, 29)                                                                                                \
    KIND(KIND_EXEC_TASK, 30)                                                                                           \
    KIND(KIND_ALL_START, 31)                                                                                           \
    KIND(KIND_ALL_STOP, 32)                                                                                            \
    KIND(KIND_ALL_RESTART, 33)                                                                                         \
    KIND(KIND_ALL_FREEZE, 34)                                                                                          \
    KIND(KIND_ALL_UNFREEZE, 35)                                                                                        \
    KIND(KIND_MIGRATE, 36)                                                                                             \
    KIND(KIND_SNAPSHOT_CREATE, 37)                                                                                     \
    KIND(KIND_SNAPSHOT_DELETE, 38)                                                                                     \
    KIND(KIND_SNAPSHOT_RENAME, 39)                                                                                     \
    KIND(KIND_IMAGE_UPLOAD, 40)                                                                                        \
    KIND(KIND_IMAGE_DELETE, 41)                                                                                        \
    KIND(KIND_IMAGE_SYNC, 42)                                                                                          \
    KIND(KIND_IMAGE_CREATE, 43)                                                                                        \
    KIND(KIND_IMAGE_REFRESH, 44)                                                                                       \
    KIND(KIND_IMAGES_UPDATE, 45)                                                                                       \
    KIND(KIND_IMAGES_EXPIRE, 46)                                                                                       \
    KIND(KIND_IMAGE_SECRET, 47)                                                                                        \
    KIND(KIND_IMAGE_UPLOAD_SECRET, 48)                                                                                 \
    KIND(KIND_IMAGE_SEND, 49)                                                                                          \
    KIND(KIND_EVACUATE, 50)                                                                                            \
    KIND(KIND_RESTORE, 51)                                                                                             \
    KIND(KIND_HEAL, 52)                                                                                                \
    KIND(KIND_REBALANCE, 53)                                                                                           \
    KIND(KIND_LIVE_MOVE, 54)                                                                                           \
    KIND(KIND_CLUSTER_REBOOT, 55)                                                                                      \
    KIND(KIND_STOP_PATIENT, 60)                                                                                        \
    KIND(KIND_RESTART_PATIENT, 61)                                                                                     \
    KIND(KIND_ALL_STOP_PATIENT, 62)                                                                                    \
    KIND(KIND_ALL_RESTART_PATIENT, 63)                                                                                 \
    KIND(KIND_CEPH_CHANGE, 65)                                                                                         \
    KIND(KIND_PROJECT_RENAME, 70)                                                                                      \
    KIND(KIND_SNAPSHOT_UPDATE, 80)                                                                                     \
    KIND(KIND_SNAPSHOT_RESTORE, 81)                                                                                    \
    KIND(KIND_REBUILD, 82)                                                                                             \
    KIND(KIND_BACKUP_CREATE, 90)                                                                                       \
    KIND(KIND_BACKUP_RENAME, 91)                                                                                       \
    KIND(KIND_BACKUP_DELETE, 92)                                                                                       \
    KIND(KIND_BACKUP_RESTORE, 93)                                                                                      \
    KIND(KIND_VOLUME_BACKUP_CREATE, 94)                                                                                \
    KIND(KIND_VOLUME_BACKUP_RENAME, 95)                                                                                \
    KIND(KIND_VOLUME_BACKUP_DELETE, 96)                                                                                \
    KIND(KIND_VOLUME_BACKUP_RESTORE, 97)                                                                               \
    KIND(KIND_DATABASE_BACKUP_CREATE, 98)                                                                              \
    KIND(KIND_BACKUP_REHEARSAL, 99)                                                                                    \
    KIND(KIND_CONSOLE, 100)                                                                                            \
    KIND(KIND_VOLUME_SNAPSHOT_CREATE, 110)                                                                             \
    KIND(KIND_VOLUME_SNAPSHOT_DELETE, 111)                                                                             \
    KIND(KIND_VOLUME_SNAPSHOT_RENAME, 112)                                                                             \
    KIND(KIND_VOLUME_COPY, 113)                                                                                        \
    KIND(KIND_VOLUME_MOVE, 114)                                                                                        \
    KIND(KIND_VOLUME_MIGRATE, 115)                                                                                     \
    KIND(KIND_VOLUME_MIGRATE_PUSHING, 116)                                                                             \
    KIND(KIND_VOLUME_RECEIVE, 117)                                                                                     \
    KIND(KIND_VOLUME_RECEIVE_PUSHED, 118)                                                                              \
    KIND(KIND_BACKUP_RECOVER, 119)                                                                                     \
    KIND(KIND_REFRESH, 120)                                                                                            \
    KIND(KIND_REFRESH_PUSHED, 121)                                                                                     \
    KIND(KIND_CREATE_PUSHED, 122)                                                                                      \
    KIND(KIND_SEND, 123)                                                                                               \
    KIND(KIND_SEND_PUSHING, 124)                                                                                       \
    KIND(KIND_MACHINE_IMPORT, 125)                                                                                     \
    KIND(KIND_CONTAINER_IMPORT, 126)                                                                                   \
    KIND(KIND_REPLICATE, 130)                                                                                          \
    KIND(KIND_TAKEOVER, 131)                                                                                           \
    KIND(KIND_VERIFY_REPLICAS, 132)                                                                                    \
    KIND(KIND_PROMOTE_REPLICA, 133)                                                                                    \
    KIND(KIND_PROTECT, 139)                                                                                            \
    KIND(KIND_BACKUP_VERIFY, 140)                                                                                      \
    KIND(KIND_BACKUP_PRUNE, 141)

#define OPERATION_KIND_MEMBER(name, number) name = (number),
enum operation_kind { OPERATION_KINDS(OPERATION_KIND_MEMBER) };
#undef OPERATION_KIND_MEMBER

/* The compiler rejects duplicate case labels. */
static inline bool operation_kind_known(int number)
{
#define OPERATION_KIND_CASE(name, number) case (number):
    switch (number) {
        OPERATION_KINDS(OPERATION_KIND_CASE)
        return true;
    default:
        return false;
    }
#undef OPERATION_KIND_CASE
}

#endif
