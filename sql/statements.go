package sql

import (
	"reflect"
	"regexp"
	"strings"
	"sync"
)

// Statements contains the SQL statements that relays execute. Each field is the text of the file with its name: MarkPublished is
// statement/mark_published.sql. The comment at the top of each file describes the parameters, which are passed by their names, and the result.
type Statements struct {
	Claim          map[string]string // by the name of the search in fragment/search.sql
	ShortClaim     string
	Mark           string
	MarkPublished  string
	Scan           string
	FindParked     string
	CountDead      string
	CountHeld      string
	ReadOwner      string
	TakeOver       string
	EndFrozenOwner string
	IsConnected    string
	Heartbeat      string
	Resign         string
	Prune          string
	FindPrunable   string
	Gauges         string
	SaveReport     string
	CountBacklog   string

	CountConsumerEvents string
}

// ForRelay returns the Statements for a schema.
func ForRelay(schema string) *Statements {
	statements, data := load[Statements](schema), templateData(schema)
	statements.Claim = map[string]string{}
	for _, search := range []string{"new", "lane", "gates", "keys", "ids"} {
		data["search"] = search
		statements.Claim[search] = render("statement/claim.sql", data)
	}
	return statements
}

// DatabaseStatements contains the SQL statements that are the same for all schemas.
type DatabaseStatements struct {
	CheckPrivileges string
	CheckCommits    string
	CheckOperator   string
	FindCounters    string
	FindExposures   string
	FindLock        string
	FindLockHolders string
	FindLoneOwner   string
	FindSchemas     string
	InspectSchema   string
	Setup           string

	CheckInboxAccess string
}

// InboxAccess is the row of the statement CheckInboxAccess.
type InboxAccess struct{ MayCount, MayList bool }

// ForDatabase returns the DatabaseStatements. Do not change them.
var ForDatabase = sync.OnceValue(func() *DatabaseStatements { return load[DatabaseStatements]("") })

// OperatorStatements contains the SQL statements with which people inspect and change events, through the commands and the HTTP API.
type OperatorStatements struct {
	Enqueue            string
	ListEvents         string
	ListHeld           string
	HasEventType       string
	HasNonV7Ids        string
	Preview            string
	CountFollowing     string
	RedeliveryWarnings string
	ShowEvent          string
	ShowConsumers      string
	ShowRouting        string
	ShowOwner          string
	Redeliver          string
	Discard            string
	Correct            string
	Pause              string
	Resume             string
	ListPauses         string
	SortForCorrection  string
	SortNewestFirst    string
	CountPrunable      string
	CountFailures      string
	ListAudit          string
	Status             string
	Relays             string
	RecentReports      string
	LostRelays         string

	CountConsumerEvents  string
	ListConsumerFailures string
	ListGivenUp          string
	IsInboxOnly          string
}

// ForOperators returns the OperatorStatements for a schema.
func ForOperators(schema string) *OperatorStatements { return load[OperatorStatements](schema) }

// ForGivenUp is like ForOperators, but ListEvents and Preview select only events that a consumer has given up. A parameter could not do
// this, because a statement that names the tables of the inbox needs privileges for them, and waits if a consumer has locked them.
func ForGivenUp(schema string) *OperatorStatements {
	data := templateData(schema)
	data["given_up"] = true
	return loadWith[OperatorStatements](data)
}

// DoctorStatements contains the SQL statements with which `outbox-relay doctor` looks for problems.
type DoctorStatements struct {
	DoctorServer         string
	DoctorTable          string
	DoctorOrder          string
	DoctorObjects        string
	DoctorSequence       string
	AdvanceSequence      string
	DoctorHolders        string
	DoctorSchemaCreators string
	DoctorWakeupLocks    string
}

// ForDoctor returns the DoctorStatements for a schema.
func ForDoctor(schema string) *DoctorStatements { return load[DoctorStatements](schema) }

// wordBoundary matches the two characters between which a file's name has an underscore.
var wordBoundary = regexp.MustCompile(`([^A-Z])([A-Z])`)

// load returns a struct of type T, with a statement in each field that is a string.
func load[T any](schema string) *T { return loadWith[T](templateData(schema)) }

// loadWith is like load, but fills in the templates with data.
func loadWith[T any](data map[string]any) *T {
	statements := new(T)
	for field, value := range reflect.ValueOf(statements).Elem().Fields() {
		if value.Kind() == reflect.String {
			value.SetString(render("statement/"+strings.ToLower(wordBoundary.ReplaceAllString(field.Name, "${1}_$2"))+".sql", data))
		}
	}
	return statements
}
