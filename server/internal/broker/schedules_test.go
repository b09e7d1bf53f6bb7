package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

func TestAuthorizeDueChecksPresentPermissionsOfAuthor(t *testing.T) {
	for name, row := range map[string]struct {
		author, topic, target, source string
		want                          errcode.Code
	}{
		"allowed target":                   {"u", "secret", "out", "", ""},
		"other target":                     {"u", "t", "other", "", errcode.NotAllowed},
		"readable source":                  {"u", "t", "out", "in", ""},
		"unreadable source":                {"u", "secret", "out", "in", errcode.NotAllowed},
		"readable source and other target": {"u", "t", "other", "in", errcode.NotAllowed},
		"deleted author":                   {"v", "t", "out", "", errcode.NotAllowed},
	} {
		runRow(t, name, func(f *fixture) {
			h := &schedule.Headers{Author: []byte(row.author), Target: []byte(row.target), Source: []byte(row.source)}
			f.wantCode(f.users.authorizeDue(row.topic, h), errcode.NotAllowed) // there are no users yet
			addAdmin(f)
			rules := []access.Rule{{Action: access.Produce, On: access.Topic("out")}, {Action: access.Consume, On: access.Topic("t")}}
			f.wantCode(f.putUser("u", &access.User{Name: "u", Rules: rules}), "")
			f.wantCode(f.users.authorizeDue(row.topic, h), row.want)
		})
	}
}
