package model

import "testing"

// transact adds the records 2 and 3 in an open transaction.
func transact(t *Topic) *Transaction {
	x := new(Transaction)
	t.Write(Write{Record: at(2, NoOffset), Transaction: x})
	t.Write(Write{Record: at(3, NoOffset), Transaction: x})
	return x
}

func end(x *Transaction, outcome Outcome) {
	x.Decide(outcome)
	x.End()
}

func TestReadChecksTransactions(t *testing.T) {
	check(t, []history{
		{name: "open is read", want: Uncommitted, run: func(t *Topic) {
			transact(t)
			read(t, 0, 1, 2, 3)
		}},
		{name: "aborted is read", want: Uncommitted, run: func(t *Topic) {
			end(transact(t), Refused)
			read(t, 0, 1, 2, 3)
		}},
		{name: "committed is missing", want: Lost, run: func(t *Topic) {
			end(transact(t), Acked)
			read(t, 0, 1)
		}},
		{name: "unknown is torn", want: Lost, run: func(t *Topic) {
			end(transact(t), Unknown)
			read(t, 0, 1, 2)
		}},
		{name: "open delays later records", run: func(t *Topic) {
			transact(t)
			write(t, 4, Acked)
			read(t, 0, 1)
		}},
		{name: "ended delays nothing", want: Lost, run: func(t *Topic) {
			x := transact(t)
			write(t, 4, Acked)
			end(x, Refused)
			read(t, 0, 1)
		}},
		{name: "aborted replaces no key", limits: Limits{Compacted: true}, want: LostOldest, run: func(t *Topic) {
			end(transact(t), Refused)
			read(t)
		}},
		{name: "lookup contradicts a reader", want: TwoOutcomes, run: func(t *Topic) {
			x := transact(t)
			x.Decide(Unknown)
			read(t, 0, 1, 2, 3)
			t.violations = x.Decide(Refused)
		}},
	})
}
