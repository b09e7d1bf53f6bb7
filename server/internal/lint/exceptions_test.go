package lint

// exception allows one place to break one rule, up to a size.
type exception struct {
	rule, place string
	size        int
	reason      string
}

// exceptions is the whole list. An entry needs a reason: a limit is for finding a seam, not for merging unrelated files.
var exceptions = []exception{
	{ruleInterface, "plugins/internal/vfs/vfs.go:FS", 12, "it is the file system: each method is one call that a test has to be able to fail"},
	{rulePackage, "plugins/storage/filelog", 16, "the calls for replicas work on the same private state of a partition as all other calls"},
	{rulePackage, "plugins/storage/logdir", 17, "the calls for replicas work on the same private state of a log as all other calls"},
	{ruleStruct, "plugins/storage/logdir/log.go:Log", 22, "one mutex guards the fields, and related ones are already grouped"},
	{rulePackage, "server/internal/broker", 17, "replication is a package of its own; choosing replicas is part of changing a topic"},
	{rulePackage, "server/internal/groups", 18, "terms, the journal and deliveries all work on a Group under its lock; a split would export that state"},
}
