package logdir

// AwaitTurn returns at once.
//
// Deprecated: Logs share their syncs through the journal, and need no turns.
func (l *Log) AwaitTurn(bytes int) {}

// EndTurn does nothing.
//
// Deprecated: See AwaitTurn.
func (l *Log) EndTurn() {}
