package web_test

import (
	"strings"
	"testing"
)

func TestOverviewNamesOnlyConsumersThatNeedAnOperator(t *testing.T) {
	t.Parallel()
	p := newTestPage(t)
	p.exec(`select outbox.first_seen('stock', gen_random_uuid()), outbox.give_up('stock', gen_random_uuid(), 'old');
		update outbox.inbox_failures set failed_at = now() - interval '2 days';
		select outbox.count_failure('<b>billing', gen_random_uuid(), '<i>no total')`)
	b := p.open("", nil).signIn(viewerToken)
	b.want(200, "&lt;b&gt;billing", "is failing to handle 1 event", "&lt;i&gt;no total", "outbox-relay show ")
	if strings.Contains(b.text, "stock") {
		t.Error(b.main())
	}
}
