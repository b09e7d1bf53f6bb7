package lint

// exception allows one place to break one rule, up to a size.
type exception struct {
	rule, place string
	size        int
	reason      string
}

// exceptions is the whole list. An entry needs a reason: a limit is for finding a seam, not for merging unrelated files.
var exceptions = []exception{
	{ruleInterface, "internal/system/vfs/vfs.go:FS", 12, "it is the file system: each method is one call that a test has to be able to fail"},
	{ruleStruct, "protocol/answer/info.go:Info", 21, "it has one field for each key of the greeting"},
	{ruleStruct, "server/internal/program/config/config.go:Config", 24, "it has one field for each section of the configuration file"},
	{ruleGo, "server/internal/carry/carry.go", 0, "a reader that hangs in its work is replaced, and the owner of that work waits for it"},
	{ruleClock, "plugins/storage/storagetest/liar_test.go", 1, "a child process has to answer after a real deadline"},
	{ruleClock, "server/test/combined/world_test.go", 1, "the scenarios run in the simulation, which the walk by names does not recognise"},
	{ruleClock, "server/test/system/bridge/kill_test.go", 1, "a random delay chooses the moment of a kill"},
	{ruleClock, "server/test/system/cluster/kill_test.go", 2, "a flag sets the time between kills"},
	{ruleClock, "server/test/system/replication/starved_test.go", 1, "the fault has to outlast a real session"},
}
