package doctor

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestOperatorWhoLacksTheGrantOfOneFeatureGetsAWarning(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	role := "operator_" + strings.ToLower(rand.Text()[:8])
	env.exec("create role " + role)
	defer env.exec("reset role", "drop owned by "+role, "drop role "+role)
	runGrants := func() {
		for _, g := range sql.Grants() {
			object := strings.TrimSuffix("outbox."+g.Object, ".outbox")
			if g.Role == "outbox_operator" {
				env.exec(fmt.Sprintf("grant %s on %s %s to %s", g.Privilege, g.Kind, object, role))
			}
		}
	}
	check := func() findings {
		env.exec("set role " + role)
		defer env.exec("reset role")
		c := &checker{conn: env.conn, opts: env.o}
		if err := c.checkPrivileges(t.Context(), "privileges"); err != nil {
			t.Fatal(err)
		}
		return c.findings
	}

	runGrants()
	env.exec("revoke select on outbox.inbox_failures from " + role)
	found := check()
	env.want(found, "privileges", setup.Warning, "can't see which events consumers have given up")
	env.want(found, "privileges", setup.OK, "list, show, redeliver")

	runGrants()
	if found := check(); len(found) != 1 || found[0].Level != setup.OK {
		t.Errorf("after the grants: %+v", found)
	}
}
