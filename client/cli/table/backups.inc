/* Rows of the command table (../table.c): backups in targets. */
{"backup", "", "", 0, 0, "",
 "Make and restore backups in buckets and directories", NULL,
 .description = "Backups go to a target; begin with \"covey backup target add\". To send them on a schedule, run "
                "\"covey protect\", or set backups.schedule and backups.target on instances, profiles or "
                "volumes.\n"
                "A <backup> is an ID or a key from \"covey backup list\". Except for deleting, it can also be an "
                "instance or a POOL/VOLUME, which means its newest backup."},
{"backup target", "", "", 0, 0, "",
 "Manage backup targets", NULL,
 .description = "A backup target is an S3 bucket, or a directory that is mounted on every member. Its keys are the "
                "server's backups.target.NAME.* keys."},
{"backup target add", "create", "[<remote>:]<name> [<location>] [<key>=<value>...]", 1, -1, "force",
 "Test a bucket or a directory, and add it as a target", run_backup_target_add,
 .description = "The location is https://SERVER/BUCKET[/PATH] or an absolute directory. Every member tests it. A "
                "terminal is asked for a missing access_key and secret_key. The value - is read from standard input.\n"
                "If the location has backups, their format is kept, and the command asks for their encryption key. "
                "Otherwise it prints a new key, which you must keep, and chooses the format restic if every member has "
                "restic 0.18 or later.\n"
                "With --force, members may fail the test, and the key need not fit.",
 .examples = "covey backup target add offsite https://s3.example.net/covey access_key=ACCESS\n"
             "covey backup target add nas /mnt/backups bandwidth_limit=50MiB"},
{"backup target list", "ls", "[<remote>:]", 0, 1, "format",
 "List backup targets", run_backup_target_list,
 .examples = "covey backup target list"},
{"backup target show", "", "[<remote>:]<backup-target>", 1, 1, "",
 "Show a backup target, without its secrets", run_backup_target_show,
 .description = "For the format restic, the output includes the repositories and their last verification.",
 .examples = "covey backup target show offsite"},
{"backup target edit", "set", "[<remote>:]<backup-target> [<key>=<value>...]", 1, -1,
 "force,forget-retired-keys",
 "Change a backup target", run_backup_target_edit,
 .description = "An empty value removes a key. Without keys, the command opens an editor or reads YAML from standard "
                "input.\n"
                "A change of the location, the credentials, the format or the encryption key is tested first. A replaced "
                "encryption key is retired, and still decrypts the earlier backups.",
 .examples = "covey backup target edit offsite bandwidth_limit=100Mbit"},
{"backup target test", "", "[<remote>:]<backup-target>", 1, 1, "format",
 "Test a backup target from every member", run_backup_target_test,
 .examples = "covey backup target test offsite"},
{"backup target remove", "rm,delete", "[<remote>:]<backup-target>", 1, 1, "force",
 "Remove a backup target, but not its backups", run_backup_target_remove,
 .description = "The encryption key is retired, and the target gets it back if you add it again under the same name.",
 .examples = "covey backup target remove offsite"},
{"backup list", "ls", "[<remote>:]<backup-target> [<name>]", 1, 2, "format",
 "List the backups in a target", run_backup_list,
 .description = "The list has the backups of all clusters that use the target, and of all projects unless --project is "
                "given. The name is an instance or a POOL/VOLUME.\n"
                "A table on a terminal has a short ID for each backup, and the verdict of its last verification. All "
                "other output has the keys instead, and also the stored configurations.\n"
                "After a table, standard error explains why backups are damaged, not checked, held by retention, "
                "or superseded.",
 .examples = "covey backup list offsite\n"
             "covey backup list offsite web --project shop"},
{"backup files", "", "[<remote>:]<backup-target> <backup> [<path>]", 2, 3, "format,backup-snapshot",
 "List a directory in a backup", run_backup_files,
 .description = "The backup must have the format restic. For the disk of a machine or a block volume, the member needs "
                "libguestfs; /@filesystems then has each file system of the disk.",
 .examples = "covey backup files offsite web /etc"},
{"backup pull", "", "[<remote>:]<backup-target> <backup> <path> [<file>]", 3, 4, "backup-snapshot,backup-to",
 "Download one file from a backup", run_backup_pull,
 .description = "The backup must have the format restic. By default the file is written to the current directory. A "
                "local file is replaced only if you give its name. The file - is standard output.",
 .examples = "covey backup pull offsite web /etc/hosts hosts.old\n"
             "covey backup pull offsite web /etc/hosts --to web/etc/hosts"},
{"backup verify", "", "[<remote>:]<backup-target>", 1, 1, "backup-percent",
 "Check that the backups in a target are intact", run_backup_verify,
 .description = "Reads the data back, and names the backups that are damaged or cannot be read. The target's "
                "verify_schedule does the same for a part of the data.",
 .examples = "covey backup verify offsite --percent 25"},
{"backup prune", "", "[<remote>:]<backup-target>", 1, 1, "",
 "Free the space of deleted restic backups", run_backup_prune,
 .description = "The target's prune_schedule does the same. New backups wait meanwhile.",
 .examples = "covey backup prune offsite"},
{"backup create", "", "[<remote>:]<backup-target> [<name>...]", 1, -1,
 "backup-database,backup-no-snapshots,backup-no-volumes,read-all,target,compression",
 "Send backups to a target now", run_backup_create,
 .description = "Each name is an instance, or POOL/VOLUME for a custom volume. The custom volumes that an instance "
                "attaches are backed up with it, at one instant. Retention never deletes these backups.",
 .examples = "covey backup create offsite web local/uploads --database"},
{"backup export", "", "[<remote>:]<backup-target> <backup> <file>", 3, 3, "",
 "Download and decrypt a backup", run_backup_export,
 .description = "The file is for \"covey import\", \"covey storage volume import\" or \"covey admin cluster restore\". "
                "An instance's file has its own volumes, like that of \"covey export\". "
                "The file - is standard output.",
 .examples = "covey backup export offsite KEY cluster.backup"},
{"backup import", "", "[<remote>:]<backup-target> <backup> [<name>]", 2, 3, "storage,target,config,device,share-volumes",
 "Create an instance or a volume from a backup in a target", run_backup_import,
 .description = "The result goes into the current project, and an instance attaches the existing volumes of the "
                "same names. Its profiles, networks and volumes must exist, and a volume that another instance owns "
                "needs --share-volumes. \"covey backup restore\" also restores the volumes.",
 .examples = "covey backup import offsite KEY web2"},
{"backup restore", "", "[<remote>:]<backup-target> <name> [<new-name>]", 1, 3,
 "recover-in-place,recover-keep-volumes,recover-disk,recover-start,backup-before,backup-cluster,target,target-project,"
 "recover-storage,instance-only,dry-run,yes,backup-member,host-is-off",
 "Restore an instance with its volumes, or a volume", run_backup_restore,
 .description = "The name is an instance or POOL/VOLUME, whose newest backup is restored, or the ID or key of a backup. "
                "With a new name, the result is a copy, which gets volumes of its own.\n"
                "--in-place replaces the instance and its volumes, so a terminal is asked first. The instance keeps "
                "running until all data has arrived, and keeps its snapshots. The exit status is 1 if the result lacks "
                "a volume or a device. A warning names another target that has a newer backup.\n"
                "If the instance's member is offline, --in-place restores it on another member, and the old data stays "
                "as NAME-lost. Switch the old host off first, and add --host-is-off.\n"
                "If the volumes of a deleted instance still exist, choose --keep-volumes or --in-place.\n"
                "Without a name, the command is an older spelling of \"covey backup restore-cluster\", and does not ask.",
 .examples = "covey backup restore offsite web web-copy\n"
             "covey backup restore offsite web --in-place --before 2026-03-01T12:00:00Z\n"
             "covey backup restore offsite vm1 old-disk --disk"},
{"backup recover", "", "[<remote>:]<backup-target> <name> [<new-name>]", 2, 3,
 "recover-in-place,recover-keep-volumes,recover-disk,recover-start,backup-before,backup-cluster,target,target-project,"
 "storage,instance-only,dry-run,host-is-off",
 "The same as \"backup restore\", but never asks", run_backup_recover},
{"backup delete", "rm", "[<remote>:]<backup-target> <backup>", 2, 2, "",
 "Delete a backup from a target", run_backup_delete,
 .examples = "covey backup delete offsite KEY"},
{"backup clean", "", "[<remote>:]<backup-target> [<name>]", 1, 2, "backup-cluster,backup-include-last,dry-run,yes",
 "Delete the backups from before a rename, move, restore or deletion", run_backup_clean,
 .description = "Retention leaves these superseded backups alone. The command shows its plan, and asks before it "
                "deletes them, including the manual ones. The last sound backup of each instance and volume stays, "
                "unless you give --include-last.\n"
                "The name is the former or present one of an instance or a POOL/VOLUME. All projects are cleaned "
                "unless --project is given. The backups of another cluster, such as the one that this cluster was "
                "restored from, are cleaned only with --cluster.",
 .examples = "covey backup clean offsite --dry-run\n"
             "covey backup clean offsite web\n"
             "covey backup clean offsite --cluster 4e42894f --include-last"},
{"backup restore-cluster", "", "[<remote>:]<backup-target>", 1, 1,
 "backup-cluster,backup-before,backup-member,dry-run,yes",
 "Restore everything that a lost cluster had, into a new cluster", run_backup_restore_cluster,
 .description = "Creates the projects, profiles, networks, ACLs, zones, roles, volumes and instances of the cluster that "
                "wrote the backups. This cluster must have no instances, and storage pools of the same names. Objects "
                "that it already has under those names are replaced, so a terminal is asked first. For one instance, "
                "use \"covey backup restore\".\n"
                "If the old cluster had several targets, add them all first. Each instance and volume then comes from "
                "the target that has its newest backup.\n"
                "Instances stay stopped, and schedules and exposed addresses paused, until \"covey backup confirm\". "
                "After an interruption or a failure, run the command again.",
 .examples = "covey backup restore-cluster offsite --dry-run\n"
             "covey backup restore-cluster offsite --member node3=host1"},
{"backup confirm", "", "[<remote>:]", 0, 1, "force",
 "Put a restored cluster into service", run_backup_confirm,
 .description = "Starts the instances that were running, creates the forwards and load balancers, and resumes the "
                "schedules. Make sure first that the old cluster is off.\n"
                "With --force, the restore ends even if it is incomplete or one of these steps fails.",
 .examples = "covey backup confirm"},
{"backup rehearse", "", "[<remote>:]<backup-target> <instance>...", 2, -1, "rehearse-command,rehearse-timeout,target",
 "Prove that the newest backup of an instance starts", run_backup_rehearse,
 .description = "Restores the backup and its volumes into a temporary instance without networks and host devices, starts "
                "that instance, checks it, and deletes it. The check is --command, or else backups.rehearsal.command, "
                "or else an application's health check. The original is not touched.\n"
                "To rehearse on a schedule, set backups.rehearsal.schedule on instances or profiles.",
 .examples = "covey backup rehearse offsite web\n"
             "covey backup rehearse offsite db --command \"pg_isready -q\""},
{"backup decrypt", "", "<file> <output>", 2, 2, "backup-key-file,backup-key",
 "Decrypt an archive from a target, without a server", run_backup_decrypt,
 .description = "The file is a copy of an object whose name ends with .enc. The output is for tar, \"covey import\", "
                "\"covey storage volume import\" or \"covey admin cluster restore\", and must not exist yet. "
                "The file - is standard input, and the output - is standard output.",
 .examples = "covey backup decrypt bucket/KEY web.tar.gz --key-file offsite.key"},
