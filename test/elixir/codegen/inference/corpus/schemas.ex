# The schemas and the data of the corpus. `corpus.test.ts` runs it.
defmodule MyApp.Repo do
  use Ecto.Repo, otp_app: :my_app, adapter: Ecto.Adapters.Postgres

  # These share their names with Ecto's functions.
  def get(id), do: "id #{id}"
  def all!(_queryable), do: :everything
end

defmodule MyApp.Shop.Code do
  use Ecto.Type

  def type, do: :integer
  def cast("code_" <> _ = code), do: {:ok, code}
  def cast(_), do: :error
  def load(number), do: {:ok, "code_#{number}"}
  def dump("code_" <> number), do: {:ok, String.to_integer(number)}
end

defmodule MyApp.Shop.Label do
  use Ecto.Schema

  embedded_schema do
    field :text, :string
  end

  def changeset(label, attrs), do: Ecto.Changeset.cast(label, attrs, [:text])
end

defmodule MyApp.Shop.Maker do
  use Ecto.Schema

  @type t :: %__MODULE__{code: String.t() | nil, turnover: 0..9_223_372_036_854_775_807 | nil}

  schema "makers" do
    field :name, :string
    field :code, MyApp.Shop.Code
    field :turnover, :integer
    has_many :items, MyApp.Shop.Item
    has_many :coupons, MyApp.Shop.Coupon
  end
end

defmodule MyApp.Shop.Item do
  use Ecto.Schema
  import Ecto.Changeset

  @type t :: %__MODULE__{name: String.t()}

  schema "items" do
    field :name, :string
    field :stock, :integer
    field :price, :decimal
    field :state, Ecto.Enum, values: [:draft, :live], default: :draft
    field :tags, {:array, :string}, default: []
    field :digest, :binary
    field :rank, :integer, virtual: true
    embeds_many :labels, MyApp.Shop.Label, on_replace: :delete
    belongs_to :maker, MyApp.Shop.Maker
    timestamps(type: :utc_datetime)
  end

  def changeset(item, attrs) do
    item |> cast(attrs, [:name, :stock, :state]) |> validate_required([:name]) |> unique_constraint(:name)
  end
end

defmodule MyApp.Shop.Note do
  use Ecto.Schema

  @type t :: %__MODULE__{id: integer | nil, kind: String.t()}

  schema "notes" do
    field :kind, :string
  end
end

defmodule MyApp.Shop.Coupon do
  use Ecto.Schema

  @type t :: %__MODULE__{codes: [String.t()] | nil}

  @primary_key {:id, :binary_id, autogenerate: false}
  schema "coupons" do
    field :token, Ecto.UUID, autogenerate: true
    field :codes, {:array, :string}
    field :limits, {:map, :integer}
    field :maker_id, :id
  end
end

defmodule MyApp.Shop.Level do
  use Ecto.Type
  @type t :: atom()

  def type, do: :string
  def cast(number) when is_integer(number), do: {:ok, number > 0}
  def load(text), do: {:ok, String.to_existing_atom(text)}
  def dump(level), do: {:ok, to_string(level)}
end

defmodule MyApp.Shop.Owner do
  use Ecto.Schema

  embedded_schema do
    belongs_to :maker, MyApp.Shop.Maker
  end
end

defmodule MyApp.Shop.Wallet do
  use Ecto.Schema

  @type t :: %__MODULE__{state: atom()}

  schema "wallets" do
    field :balance, :decimal, default: 0
    field :rates, {:array, :decimal}, default: [1.5]
    field :level, MyApp.Shop.Level
    field :state, Ecto.Enum, values: [:open]
    embeds_one :owner, MyApp.Shop.Owner
    belongs_to :maker, MyApp.Shop.Maker
    has_many :items, through: [:maker, :items]
  end
end

# `dump/1` also accepts the stored form.
defmodule MyApp.Shop.Priority do
  use Ecto.Type
  @type t :: :low | :high

  def type, do: :integer
  def cast("high"), do: {:ok, :high}
  def load(number), do: {:ok, Enum.at([:low, :high], number)}
  def dump(priority), do: {:ok, if(priority in [:low, 0], do: 0, else: 1)}
end

defmodule MyApp.Shop.Step do
  use Ecto.Schema

  embedded_schema do
    field :priority, MyApp.Shop.Priority, default: 0
  end
end

defmodule MyApp.Shop.Ticket do
  use Ecto.Schema

  schema "tickets" do
    field :priority, MyApp.Shop.Priority, default: 0
    field :history, {:array, MyApp.Shop.Priority}
    embeds_one :step, MyApp.Shop.Step
    has_many :children, __MODULE__
    field :ticket_id, :id
  end
end

# No function's type leads to this schema.
defmodule MyApp.Vault.Secret do
  use Ecto.Schema

  embedded_schema do
    field :hash, :string, redact: true
  end
end

defmodule MyApp.Shop.Total do
  defstruct count: 0, label: nil

  @type t :: %__MODULE__{count: integer, label: String.t()}
end

defmodule MyApp.Calls do
  @moduledoc "Collects `@calls`, the argument lists for the next function. `{:load, schema, id}` stands for a row."
  alias MyApp.Repo

  @setup """
  DROP TABLE IF EXISTS items, makers, notes, coupons, wallets, tickets;
  CREATE TABLE tickets (id serial PRIMARY KEY, priority int, history int[], step jsonb, ticket_id int);
  CREATE TABLE wallets (id serial PRIMARY KEY, balance numeric, rates numeric[], level text, state text, owner jsonb,
    maker_id int);
  INSERT INTO wallets (owner, maker_id) VALUES ('{"maker_id": 1}', 1);
  CREATE TABLE coupons (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), token uuid, codes text[], limits jsonb, maker_id int);
  INSERT INTO coupons (limits) VALUES ('{"a": null}');
  CREATE TABLE makers (id serial PRIMARY KEY, name text, code int, turnover bigint);
  CREATE TABLE notes (id serial PRIMARY KEY, kind text NOT NULL DEFAULT 'plain');
  CREATE TABLE items (id serial PRIMARY KEY, name text NOT NULL, stock int, price numeric, state text, tags text[],
    digest bytea, labels jsonb, maker_id int, inserted_at timestamp(0), updated_at timestamp(0) NOT NULL);
  CREATE UNIQUE INDEX items_name_index ON items (name);
  INSERT INTO makers (name, code, turnover) VALUES ('Acme', 7, 9007199254740993), (NULL, NULL, NULL);
  INSERT INTO items (name, stock, price, state, tags, digest, maker_id, inserted_at, updated_at) VALUES
    ('tea', 3, 4.5, 'live', '{hot}', 'abc', 1, '2026-01-01', '2026-01-01'),
    ('cup', NULL, NULL, NULL, NULL, NULL, NULL, '2026-01-02', '2026-01-02')
  """

  defmacro __using__(_) do
    quote do
      Module.register_attribute(__MODULE__, :corpus, accumulate: true, persist: true)
      @on_definition MyApp.Calls
    end
  end

  def __on_definition__(%{module: module}, kind, name, args, _guards, _body) do
    calls = Module.delete_attribute(module, :calls) || if(args == [], do: [[]], else: [])
    if kind == :def, do: Enum.each(calls, &Module.put_attribute(module, :corpus, {name, &1}))
  end

  @doc "Makes each call against fresh data, and returns `{name, args, result}` for each."
  def run(module) do
    for {:corpus, [{name, args}]} <- module.__info__(:attributes) do
      for statement <- String.split(@setup, ";"), do: Repo.query!(statement)
      args = Enum.map(args, &with({:load, schema, id} <- &1, do: Repo.get!(schema, id)))
      {name, args, apply(module, name, args)}
    end
  end
end
