package tiercatalog

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

func TestOwnsNeedsKnownTokenInBucket(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		owner   string
		age     time.Duration
		fresh   bool
		want    error
	}{
		"newer token":               {unchanged, "us", 0, true, nil},
		"older token":               {func(f *fixture) { f.putToken("older") }, "us", 0, true, nil},
		"unknown token":             {loseToken, "us", 0, true, ErrLost},
		"recent verdict":            {loseToken, "us", time.Minute - 1, false, nil},
		"outdated verdict":          {loseToken, "us", time.Minute, false, ErrLost},
		"missing token":             {removeToken, "us", 0, true, ErrNoToken},
		"other owner":               {unchanged, "them", 0, false, ErrLost},
		"changed by another broker": {func(f *fixture) { f.must(NewOwner(f.owner.opt).ChangeToken(f.Context())) }, "us", 0, true, nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.must(f.owner.Owns(f.Context(), "us", false))
			row.prepare(f)
			f.wait(row.age)
			f.wantError(f.owner.Owns(f.Context(), row.owner, row.fresh), row.want)
		})
	}
}

func TestFreshTokenRejectsOverdueTokenUnlessBucketIsFull(t *testing.T) {
	for name, row := range map[string]struct {
		prepare    step
		age        time.Duration
		isAccepted bool
	}{
		"at the delay":    {unchanged, testDelay, true},
		"after the delay": {unchanged, testDelay + 1, false},
		"full bucket":     {fillStore, testDelay + 1, true},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.wait(row.age)
			equal(f, "is accepted", f.owner.Owns(f.Context(), "us", true) == nil, row.isAccepted)
		})
	}
}

func TestChangeTokenPublishesOnlySavedTokens(t *testing.T) {
	for name, row := range map[string]struct {
		prepare   step
		isChanged bool
		want      error
	}{
		"saved":                   {unchanged, true, nil},
		"interrupted change":      {func(f *fixture) { f.putToken("older") }, true, nil},
		"no copy saved":           {func(f *fixture) { f.saveErr = io.EOF }, false, io.EOF},
		"interrupted twice":       {func(f *fixture) { f.putToken("older"); f.saveErr = io.EOF }, false, io.EOF},
		"saved at another broker": {func(f *fixture) { f.saveErr = io.EOF; f.savedElsewhere = 1 }, true, nil},
		"lost":                    {loseToken, false, ErrLost},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			before, _ := f.owner.readToken(f.Context(), "us")
			f.wantError(f.owner.ChangeToken(f.Context()), row.want)
			after, _ := f.owner.readToken(f.Context(), "us")
			equal(f, "is changed", after.Value != before.Value, row.isChanged)
			if !errors.Is(row.want, ErrLost) {
				f.must(NewOwner(f.owner.opt).Owns(f.Context(), "us", true))
			}
		})
	}
}

func TestEnsureReplacesOnlyLostOrUnusedOwner(t *testing.T) {
	for name, row := range map[string]struct {
		prepare    step
		isReplaced bool
		want       error
	}{
		"valid":                        {unchanged, false, nil},
		"lost":                         {loseToken, true, nil},
		"missing token with topics":    {removeToken, false, ErrNoToken},
		"missing token without topics": {steps(removeToken, dropTopic), true, nil},
		"invisible to another broker":  {func(f *fixture) { f.complaint = "denied" }, false, errOtherBroker},
		"replacement invisible":        {func(f *fixture) { loseToken(f); f.complaint = "denied" }, false, errOtherBroker},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			_, err := f.owner.Ensure(f.Context(), f.HasOwner)
			f.wantError(err, row.want)
			stored, err := f.owner.Load(f.Context())
			f.must(err)
			equal(f, "is replaced", stored.ID != "us", row.isReplaced)
		})
	}
}

func TestSilentBrokerLeavesTheOriginUndecided(t *testing.T) {
	for name, row := range map[string]struct {
		origin datadir.Origin
		want   error
	}{"first start": {datadir.Unmarked, nil}, "moved directory": {datadir.Copied, errUnconfirmed}} {
		runRow(t, name, func(f *fixture) {
			f.origins = []datadir.Origin{row.origin, datadir.Unmarked}
			_, err := f.owner.Ensure(f.Context(), f.HasOwner)
			f.wantError(err, row.want)
			equal(f, "origin", f.Origin(), row.origin)
		})
	}
}

func TestCopiedDirectoryOwnsNothingWithoutAnOriginalBroker(t *testing.T) {
	for name, row := range map[string]struct {
		origins [3]datadir.Origin
		want    error
	}{
		"first start":           {[3]datadir.Origin{}, nil},
		"copy":                  {[3]datadir.Origin{datadir.Copied}, ErrLost},
		"copied cluster":        {[3]datadir.Origin{datadir.Copied, datadir.Copied, datadir.Copied}, ErrLost},
		"new broker of a copy":  {[3]datadir.Origin{datadir.Unmarked, datadir.Copied}, ErrLost},
		"one directory of many": {[3]datadir.Origin{datadir.Copied, datadir.Copied, datadir.Original}, nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.origins = row.origins[:]
			f.wantError(f.owner.Owns(f.Context(), "us", false), row.want)
			f.wantError(f.owner.ChangeToken(f.Context()), row.want)
			equal(f, "is frozen", f.owner.IsFrozen("us"), row.want != nil && row.origins[0] == datadir.Copied)
			equal(f, "another owner is frozen", f.owner.IsFrozen("former"), true)
			equal(f, "is marked", f.Origin() == datadir.Original, row.want == nil)
			f.origins[1] = datadir.Original
			f.must(f.owner.Owns(f.Context(), "us", false))
		})
	}
}
